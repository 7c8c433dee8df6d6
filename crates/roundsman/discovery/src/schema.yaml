# The keys of `discover`. schema.rs in the config crate describes the notation.
discovery:
  +one: sources
  +: target_settings
  name!: text | public | The prefix of the target names, and their default group
  probe: discovered_probe | replicated | A probe without its address
  probes: map of discovered_probe | replicated | Probes by the value of the label 'module'
  relabel_configs: list of relabel_rule | replicated | Prometheus relabeling rules
  name_from: text | public | A label whose value replaces the address in target names
  allow_targets: list of text | public | The only CIDR ranges that the targets may connect to
discovered_probe: key of discovered_probes or discovered_probe_settings
discovered_probe_settings:
  +one: discovered_probes
relabel_rule:
  source_labels: list of text | public | The labels whose values are joined
  separator: text or nothing | public | Joins the values. Defaults to a semicolon.
  regex: text or nothing | public | Matched against the joined values. Defaults to (.*).
  target_label: text | public | The label to write
  replacement: text or nothing | private | The value to write. Defaults to $1.
  action: replace/keep/drop/keepequal/dropequal/hashmod/lowercase/uppercase/labeldrop/labelkeep/labelmap | public | Defaults to replace.
  modulus: text | public | The modulus of the hash

sources:
  file_sd: file_sd | Reads the list from files
  http_sd: http_sd | Fetches the list from an HTTP endpoint
  dns_sd: dns_sd | Reads the list from DNS records
  kubernetes_sd: kubernetes_sd | Watches the Kubernetes API
  docker_sd: nothing or docker_sd | Lists the containers of each node's Docker or Podman daemon
docker_sd:
  daemon: text | public | The name of a daemon in 'node.docker'. Defaults to docker.
  grace: duration or off | public | How long a new container may take to become healthy, and a removed one stays. Defaults to 2m.
  host: text | public | The checks of labels connect to published ports at this address, instead of to the containers
  refresh: duration | public | How often the containers are listed. Defaults to 5s.
file_sd:
  files!: some text | public | Paths of JSON or YAML files. The file name may contain '*'.
  refresh: duration | public | How often the files are read again. Defaults to 5m.
http_sd:
  +: route
  url!: text | url | An endpoint that returns application/json
  headers: map of header_value | headers | Request headers
  auth: auth | Credentials
  refresh: duration | public | How often the list is fetched. Defaults to 1m.
dns_sd:
  names!: some text | public | The DNS names to query
  type: SRV/A/AAAA/MX/NS | public | The record type. Defaults to SRV.
  port: 1..65535 | public | The port of the targets. Required unless the type is SRV.
  refresh: duration | public | How often the names are queried. Defaults to 30s.
kubernetes_sd:
  role!: kubernetes_role | public | The kind of object to list
  api_server: text | url | The URL of the API server. Defaults to the pod's cluster.
  bearer_token: text | A token for 'api_server'
  bearer_token_file: text | file | A file that contains a token for 'api_server'
  authorization: kubernetes_authorization | A token for 'api_server'
  basic_auth: basic_auth | A user name and password for 'api_server'
  tls_config: kubernetes_tls | public | TLS options for 'api_server'
  proxy_url: text | url | An HTTP or SOCKS5 proxy for 'api_server'
  namespaces: kubernetes_namespaces | public | The namespaces to read. Defaults to all.
  selectors: list of kubernetes_selector | public | Filters that the API server applies
  refresh: duration | public | How often a watch is renewed. Defaults to 1m.
kubernetes_role: service/endpointslice/pod/ingress
kubernetes_authorization:
  type: Bearer/bearer | public | The authentication scheme
  credentials: text | The token
  credentials_file: text | file | A file that contains the token
kubernetes_tls:
  +: client_tls
  insecure_skip_verify: boolean | public | Accepts any certificate
kubernetes_namespaces:
  names: list of text | public | The names of the namespaces
  own_namespace: boolean | public | Adds the pod's namespace
kubernetes_selector:
  role!: kubernetes_role | public | The kind of object to filter
  label: text | public | A label selector
  field: text | public | A field selector
