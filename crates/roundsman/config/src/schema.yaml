# The sections of the config file. schema.rs describes the notation.
config:
  node: node | This node's identity
  api: api | This node's HTTP API and web UI
  cluster: cluster | This node's connection to other nodes
  metrics: metrics | Per-target Prometheus metrics
  probe_modules: text | public | The path of a blackbox_exporter module file, which enables /probe
  alerts: list of sink | Notification sinks
  maintenance: list of window | Recurring and one-time maintenance windows
  status_page: status_page | The title, targets, logo and groups of the public page
  status_pages: list of named_status_page | Further status pages, each with its own targets, address and password
  defaults: defaults | Settings for the targets that do not specify them
  discover: list of discovery | Sources of target lists
  targets: list of target | The targets to check

node:
  name: text | public | Unique in the cluster. Defaults to the host name.
  zone: text | public | The node's site or failure domain
  weight: 1..1000 | public | The node's relative share of the targets. Defaults to 1.
  docker: text or map of text | public | The socket or socket proxy of a Docker or Podman daemon, or several by name
  exec: boolean | public | Allows this node to run commands. Defaults to false.
  retention_months: 1..120 | public | For how many finished months reports and incidents are kept. Defaults to 25.
  uplink: some text | public | Servers beyond the uplink, as HOST or HOST:PORT. They decide whether timeouts count, on each path where one has responded.

api:
  listen: text | public | The IP address and port. Defaults to 127.0.0.1:7717.
  url: text | public | The external URL, for links in notifications
  public_listen: text | public | The IP address and port of a second listener, which serves only the public page
  token: text | The admin token
  token_file: text | file | A file that contains the admin token
  tokens: list of api_token | Named tokens with roles
  read: api_read or =tokens or =open | public | The credentials for reading. 'tokens' accepts only the API tokens, and 'open' needs none. Without this key, reads require a token unless the Access page or ROUNDSMAN_READ opens them.
  oidc: api_oidc | Single sign-on with OpenID Connect. Requires 'url'.
  tls: api_tls | The server certificate. Without one, the API uses plain HTTP.
  allow_targets: list of text | public | CIDR ranges that are exempt from the address restrictions on API targets
api_token:
  +: token
  name!: text | public | Shown as the author of writes
  role!: read/operate/admin | public | The token's permissions
api_read:
  +: token
  basic: basic_auth | A user name and password
api_oidc:
  +: route
  issuer!: text | public | The provider's URL. It must use https, except on loopback.
  client_id!: text | public | The client ID at the provider
  client_secret: text | The client secret
  client_secret_file: text | file | A file that contains the client secret
  roles!: api_oidc_roles | The groups that have each role. The highest matching role applies.
  groups_claim: text | public | The name or dotted path of the claim that has the groups. Defaults to groups.
  name_claim: text | public | The claim that has the user's name. Defaults to preferred_username, email, name or sub.
  scopes: list of text | public | The scopes besides openid. Defaults to profile, email and, if the provider offers it, groups.
  session: duration | How long a session lasts, up to 30d. Defaults to 12h.
api_oidc_roles:
  admin: list of text | public | The groups that may change everything
  operate: list of text | public | The groups that may silence, pause and post notices
  read: list of text | public | The groups that may only view
api_tls:
  cert_file!: text | file | The certificate chain in PEM format
  key_file!: text | file | The private key in PEM format

cluster:
  listen: text | public | HOST:PORT for UDP and TCP. Without it, the node is standalone.
  advertise: text | public | HOST or HOST:PORT at which other nodes reach this node
  join: list of text | public | HOST:PORT addresses of other nodes
  forget_unlisted_after: duration | public | Forgets a dead member once 'join' has resolved without it for this long
  key_file: text | file | A file that contains the cluster key. Required unless 'listen' is a loopback address.
  label: text | public | The cluster's name. Packets with a different label are dropped.

metrics:
  per_target: boolean | public | Includes per-target series in /metrics. Defaults to true.
  labels: some text | public | The target labels to add to roundsman_target_state

status_page:
  +: password
  title: text | public | The title of the public page
  url: text | public | The address at which visitors reach the public page. Defaults to that of the web UI.
  targets: list of status_page_entry | public | The targets to publish, besides those with the label 'status_page'
  logo: text | public | An image of up to 32 KiB, as a base64 data URL
  logo_file: text | file | A PNG, JPEG, GIF, WebP or SVG image of up to 256 KiB
  groups: list of status_page_group | public | The groups of services, in display order
  days: 30/90 | public | The days of uptime that each row shows. Defaults to 30.
  embed: text or list of text | public | The origins that may show the page in a frame, such as https://www.example.org
  match: map of some text | public | The labels of the targets to publish, each with one or more values
  host: text | public | A host name at which only this page is served
  description: text | public | Markdown below the title
  footer: text | public | Markdown at the end of the page
  support_url: text | public | An http, https or mailto URL at which visitors get help
  subscribe_url: text | public | An http, https or mailto URL at which visitors join your mailing list
  hide_title: boolean | public | Show only the logo, if there is one, in place of the title
  accent: text | public | The accent colour, as '#rrggbb'
  icon: text | public | The image in the browser's tab, of up to 32 KiB, as a base64 data URL. Defaults to the logo.
  icon_file: text | file | A file with the icon, of up to 256 KiB
  stylesheet: text | public | CSS that applies after the page's own, of up to 64 KiB
  stylesheet_file: text | file | A file with that CSS
  language: text | public | The language of the page, as a BCP 47 tag. Defaults to en.
  timezone: text | public | The IANA time zone of the page's days and dates. Defaults to UTC.
  strings: map of text | public | Replacements for the page's fixed texts
  notify: text or list of text | public | The sinks that receive the page's notices and announced maintenance
named_status_page:
  +: status_page
  name!: text | public | A unique name of lower-case letters, digits, '-' and '_'
  targets: list of status_page_entry | public | The targets to publish, besides those that 'match' selects
  url: text | public | The full address at which visitors reach the page, for the links in its feed
  path: text | public | The path of the page. Defaults to /status/NAME.
# A page as nodes exchange it. No config file has these keys, so `roundsman schema` omits them.
replicated_status_page:
  +: named_status_page
  image: text | public | The content of 'logo_file'
  icon_content: text | public | The content of 'icon_file'
  stylesheet_content: text | public | The content of 'stylesheet_file'
status_page_entry: text or status_page_target
status_page_target:
  target!: text | public | The name of the target
  name: text | public | The public name. Targets with the same public name share a row.
status_page_group:
  name: text | public | The heading of the group. An entry without one orders the services that have no group.
  services: some text | public | The public names of the services in the group

defaults:
  interval: duration | public | The time between checks, from 100ms to 24h. Defaults to 10s.
  retry_interval: duration | public | The time to the next check after a result that contradicts the target's state, from 100ms to 'interval'. Defaults to no retries.
  timeout: duration | public | The time limit of a check, at most 'interval'. Defaults to 2s, or 8s for 'docker'.
  fall: text | public | The number of consecutive failures that mark a target as down, or a ratio such as "3 of 5". Defaults to 3.
  rise: 1..65535 | public | The number of consecutive passes that mark a target as up. Defaults to 2.
  confirm: 0..255 | public | The number of other nodes that vote before a target goes down. Defaults to 2.
  from: some text or locations | public | The zones that check the target, or the only node that does. Defaults to 'any'.
  notify: text or list of text | public | The sinks that receive the target's alerts, besides those whose 'match' selects it
location_kinds:
  node: text | public | The only node that checks the target
  each: some text | public | The zones that each check the target, or 'all'
locations:
  +one: location_kinds
  down_if: any/majority/all | public | How many zones must report the target as down. Defaults to majority.

target_settings:
  +: defaults
  paused: boolean | public | Keeps the target but does not check it
  ignore_uplink: boolean | public | Counts every failure, even if the node's own network may have caused it
  labels: map of text | public | Key-value pairs for filtering and alert routing
  group: text | public | A group name for the web UI, filtering and alert routing
  warn: warn | public | Thresholds for warnings
  depends_on: some text | public | Targets whose outages suppress this target's alerts
target:
  +one: probes
  +: target_settings
  name!: text | public | A unique name of 1 to 200 characters
  title: text | public | What pages and messages call the target. Changing it keeps the history.
  previous_name: text | public | The first name of a renamed target, which keeps its history. Conflicts with 'title'.
  enabled: boolean | public | The opposite of 'paused', for a variable that switches the target on
warn:
  latency: duration | public | Raises a warning if checks take longer than this
  cert_valid_for: duration or off | public | Raises a warning if the certificate expires within this time, or never if 'off'. Defaults to a quarter of its lifetime, at most 21d.
  domain_valid_for: duration | public | Raises a warning if the domain of a domain probe expires within this time. Defaults to 30d.

# Keys that several probes, sinks or discovery sources share.
token:
  token: text | The token
  token_file: text | file | A file that contains the token
password:
  password: text | The password
  password_file: text | file | A file that contains the password
basic_auth:
  +: password
  username!: text | user | The user name
ip:
  ip: any/prefer_ipv4/prefer_ipv6/ipv4/ipv6 | public | The address family. Defaults to any.
close:
  close: reset/fin | public | How TCP connections are closed. Defaults to reset.
certificate:
  cert_valid_for: duration | public | The minimum remaining validity of the certificate
tls_options:
  ca_file: text | file | A PEM file with the trusted CA certificates. Defaults to those of the system.
  server_name: text | public | The name to send in the handshake and to verify. Defaults to the host.
  verify: boolean | public | Set to false to accept any certificate
  cert_file: text | file | A client certificate in PEM format
  key_file: text | file | The key of the client certificate in PEM format
  min_version: 1.0/1.1/1.2/1.3 | public | The minimum TLS version
client_tls:
  +: tls_options
  min_version: 1.2/1.3 | public | The minimum TLS version
route:
  proxy: text | proxy | The URL of an HTTP or SOCKS5 proxy, or 'none'. Defaults to the proxy of the environment.
  tls: client_tls | public | TLS options
dialogue_step:
  +one: dialogue_actions
dialogue_actions:
  send: text | Text to send
  send_hex: text | Bytes to send, such as "0a ff"
  expect: text | private | A regex that the response must match
  expect_hex: text | private | Bytes that the response must contain, such as "0a ff"
discovered_port:
  port: 1..65535 | public | Overrides the port of the discovered address
discovered_url:
  +: discovered_port
  scheme: text | public | The URL scheme, unless the discovered address has one
  path: text | path | The URL path, unless the discovered address has one
