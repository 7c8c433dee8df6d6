# The keys of `discover`. schema.rs in the config crate describes the notation.
discovery:
  +one: sources
  +: target_settings
  name!: text | The prefix of the target names, and their default group
  probe: discovered_probe | A probe without its address
  probes: map of discovered_probe | Probes by the value of the label 'module'
  relabel_configs: list of relabel_rule | Prometheus relabeling rules
  name_from: text | A label whose value replaces the address in target names
  allow_targets: list of text | The only CIDR ranges that the targets may connect to
discovered_probe: key of discovered_probes or discovered_probe_settings
discovered_probe_settings:
  +one: discovered_probes
relabel_rule:
  source_labels: list of text | The labels whose values are joined
  separator: text or nothing | Joins the values. Defaults to a semicolon.
  regex: text or nothing | Matched against the joined values. Defaults to (.*).
  target_label: text | The label to write
  replacement: text or nothing | The value to write. Defaults to $1.
  action: replace/keep/drop/keepequal/dropequal/hashmod/lowercase/uppercase/labeldrop/labelkeep/labelmap | Defaults to replace.
  modulus: text | The modulus of the hash

sources:
  file_sd: file_sd | Reads the list from files
  http_sd: http_sd | Fetches the list from an HTTP endpoint
  dns_sd: dns_sd | Reads the list from DNS records
  kubernetes_sd: kubernetes_sd | Watches the Kubernetes API
file_sd:
  files!: some text | Paths of JSON or YAML files. The file name may contain '*'.
  refresh: duration | How often the files are read again. Defaults to 5m.
http_sd:
  +: route
  url!: text | An endpoint that returns application/json
  headers: map of header_value | Request headers
  auth: auth | Credentials
  refresh: duration | How often the list is fetched. Defaults to 1m.
dns_sd:
  names!: some text | The DNS names to query
  type: SRV/A/AAAA/MX/NS | The record type. Defaults to SRV.
  port: 1..65535 | The port of the targets. Required unless the type is SRV.
  refresh: duration | How often the names are queried. Defaults to 30s.
kubernetes_sd:
  role!: kubernetes_role | The kind of object to list
  api_server: text | The URL of the API server. Defaults to the pod's cluster.
  bearer_token: text | A token for 'api_server'
  bearer_token_file: text | A file that contains a token for 'api_server'
  authorization: kubernetes_authorization | A token for 'api_server'
  basic_auth: basic_auth | A user name and password for 'api_server'
  tls_config: kubernetes_tls | TLS options for 'api_server'
  proxy_url: text | An HTTP or SOCKS5 proxy for 'api_server'
  namespaces: kubernetes_namespaces | The namespaces to read. Defaults to all.
  selectors: list of kubernetes_selector | Filters that the API server applies
  refresh: duration | How often a watch is renewed. Defaults to 1m.
kubernetes_role: service/endpointslice/pod/ingress
kubernetes_authorization:
  type: Bearer/bearer | The authentication scheme
  credentials: text | The token
  credentials_file: text | A file that contains the token
kubernetes_tls:
  +: client_tls
  insecure_skip_verify: boolean | Accepts any certificate
kubernetes_namespaces:
  names: list of text | The names of the namespaces
  own_namespace: boolean | Adds the pod's namespace
kubernetes_selector:
  role!: kubernetes_role | The kind of object to filter
  label: text | A label selector
  field: text | A field selector
