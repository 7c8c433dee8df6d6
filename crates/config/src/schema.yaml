# The sections of the config file. schema.rs describes the notation.
config:
  node: node | This node's identity
  api: api | This node's HTTP API and web UI
  cluster: cluster | This node's connection to other nodes
  metrics: metrics | Per-target Prometheus metrics
  probe_modules: text | The path of a blackbox_exporter module file, which enables /probe
  alerts: list of sink | Notification sinks
  maintenance: list of window | Recurring and one-time maintenance windows
  status_page: status_page | The title, targets, logo and groups of the public page
  status_pages: list of named_status_page | Further status pages, each with its own targets, address and password
  defaults: defaults | Settings for the targets that do not specify them
  discover: list of discovery | Sources of target lists
  targets: list of target | The targets to check

node:
  name: text | Unique in the cluster. Defaults to the host name.
  zone: text | The node's site or failure domain
  weight: 1..1000 | The node's relative share of the targets. Defaults to 1.
  exec: boolean | Allows this node to run commands. Defaults to false.
  retention_months: 1..120 | For how many finished months reports and incidents are kept. Defaults to 25.
  uplink: some text | Servers beyond the uplink, as HOST or HOST:PORT. They decide whether timeouts count, on each path where one has responded.

api:
  listen: text | The IP address and port. Defaults to 127.0.0.1:7717.
  url: text | The external URL, for links in notifications
  public_listen: text | The IP address and port of a second listener, which serves only the public page
  token: text | The admin token
  token_file: text | A file that contains the admin token
  tokens: list of api_token | Named tokens with roles
  read: api_read or =tokens or =open | The credentials for reading. 'tokens' accepts only the API tokens, and 'open' needs none. Without this key, the Access page decides.
  oidc: api_oidc | Single sign-on with OpenID Connect. Requires 'url'.
  tls: api_tls | The server certificate. Without one, the API uses plain HTTP.
  allow_targets: list of text | CIDR ranges that are exempt from the address restrictions on API targets
api_token:
  +: token
  name!: text | Shown as the author of writes
  role!: read/operate/admin | The token's permissions
api_read:
  +: token
  basic: basic_auth | A user name and password
api_oidc:
  +: route
  issuer!: text | The provider's URL. It must use https, except on loopback.
  client_id!: text | The client ID at the provider
  client_secret: text | The client secret
  client_secret_file: text | A file that contains the client secret
  roles!: api_oidc_roles | The groups that have each role. The highest matching role applies.
  groups_claim: text | The name or dotted path of the claim that has the groups. Defaults to groups.
  name_claim: text | The claim that has the user's name. Defaults to preferred_username, email, name or sub.
  scopes: list of text | The scopes besides openid. Defaults to profile, email and, if the provider offers it, groups.
  session: duration | How long a session lasts, up to 30d. Defaults to 12h.
api_oidc_roles:
  admin: list of text | The groups that may change everything
  operate: list of text | The groups that may silence, pause and post notices
  read: list of text | The groups that may only view
api_tls:
  cert_file!: text | The certificate chain in PEM format
  key_file!: text | The private key in PEM format

cluster:
  listen: text | HOST:PORT for UDP and TCP. Without it, the node is standalone.
  advertise: text | HOST or HOST:PORT at which other nodes reach this node
  join: list of text | HOST:PORT addresses of other nodes
  forget_unlisted_after: duration | Forgets a dead member once 'join' has resolved without it for this long
  key_file: text | A file that contains the cluster key. Required unless 'listen' is a loopback address.
  label: text | The cluster's name. Packets with a different label are dropped.

metrics:
  per_target: boolean | Includes per-target series in /metrics. Defaults to true.
  labels: some text | The target labels to add to roundsman_target_state

status_page:
  +: password
  title: text | The title of the public page
  url: text | The address at which visitors reach the public page. Defaults to that of the web UI.
  targets: list of status_page_entry | The targets to publish, besides those with the label 'status_page'
  logo: text | An image of up to 32 KiB, as a base64 data URL
  logo_file: text | A PNG, JPEG, GIF, WebP or SVG image of up to 256 KiB
  groups: list of status_page_group | The groups of services, in display order
  days: 30/90 | The days of uptime that each row shows. Defaults to 30.
  embed: text or list of text | The origins that may show the page in a frame, such as https://www.example.org
  match: map of some text | The labels of the targets to publish, each with one or more values
  host: text | A host name at which only this page is served
  description: text | Markdown below the title
  footer: text | Markdown at the end of the page
  support_url: text | An http, https or mailto URL at which visitors get help
  accent: text | The accent colour, as '#rrggbb'
  icon: text | The image in the browser's tab, of up to 32 KiB, as a base64 data URL. Defaults to the logo.
  icon_file: text | A file with the icon, of up to 256 KiB
  stylesheet: text | CSS that applies after the page's own, of up to 64 KiB
  stylesheet_file: text | A file with that CSS
  language: text | The language of the page, as a BCP 47 tag. Defaults to en.
  timezone: text | The IANA time zone of the page's days and dates. Defaults to UTC.
  strings: map of text | Replacements for the page's fixed texts
  notify: text or list of text | The sinks that receive the page's notices and announced maintenance
named_status_page:
  +: status_page
  name!: text | A unique name of lower-case letters, digits, '-' and '_'
  targets: list of status_page_entry | The targets to publish, besides those that 'match' selects
  url: text | The full address at which visitors reach the page, for the links in its feed
  path: text | The path of the page. Defaults to /status/NAME.
status_page_entry: text or status_page_target
status_page_target:
  target!: text | The name of the target
  name: text | The public name. Targets with the same public name share a row.
status_page_group:
  name!: text | The heading of the group
  services: some text | The public names of the services in the group

defaults:
  interval: duration | The time between checks, from 100ms to 24h. Defaults to 10s.
  timeout: duration | The time limit of a check, at most 'interval'. Defaults to 2s.
  fall: text | The number of consecutive failures that mark a target as down, or a ratio such as "3 of 5". Defaults to 3.
  rise: 1..65535 | The number of consecutive passes that mark a target as up. Defaults to 2.
  confirm: 0..255 | The number of other nodes that vote before a target goes down. Defaults to 2.
  from: some text or each_zone | The zones that check the target. Defaults to 'any'.
each_zone:
  each!: some text | The zones that each check the target, or 'all'
  down_if: any/majority/all | How many zones must report the target as down. Defaults to majority.

target_settings:
  +: defaults
  paused: boolean | Keeps the target but does not check it
  ignore_uplink: boolean | Counts every failure, even if the node's own network may have caused it
  labels: map of text | Key-value pairs for filtering and alert routing
  group: text | A group name for the web UI, filtering and alert routing
  warn: warn | Thresholds for warnings
  depends_on: some text | Targets whose outages suppress this target's alerts
target:
  +one: probes
  +: target_settings
  name!: text | A unique name of 1 to 200 characters
  title: text | What pages and messages call the target. Changing it keeps the history.
  previous_name: text | The first name of a renamed target, which keeps its history. Conflicts with 'title'.
  enabled: boolean | The opposite of 'paused', for a variable that switches the target on
warn:
  latency: duration | Raises a warning if checks take longer than this
  cert_valid_for: duration or off | Raises a warning if the certificate expires within this time, or never if 'off'. Defaults to a quarter of its lifetime, at most 21d.
  domain_valid_for: duration | Raises a warning if the domain of a domain probe expires within this time. Defaults to 30d.

# Keys that several probes, sinks or discovery sources share.
token:
  token: text | The token
  token_file: text | A file that contains the token
password:
  password: text | The password
  password_file: text | A file that contains the password
basic_auth:
  +: password
  username!: text | The user name
ip:
  ip: any/prefer_ipv4/prefer_ipv6/ipv4/ipv6 | The address family. Defaults to any.
close:
  close: reset/fin | How TCP connections are closed. Defaults to reset.
certificate:
  cert_valid_for: duration | The minimum remaining validity of the certificate
tls_options:
  ca_file: text | A PEM file with the trusted CA certificates. Defaults to those of the system.
  server_name: text | The name to send in the handshake and to verify. Defaults to the host.
  verify: boolean | Set to false to accept any certificate
  cert_file: text | A client certificate in PEM format
  key_file: text | The key of the client certificate in PEM format
  min_version: 1.0/1.1/1.2/1.3 | The minimum TLS version
client_tls:
  +: tls_options
  min_version: 1.2/1.3 | The minimum TLS version
route:
  proxy: text | The URL of an HTTP or SOCKS5 proxy, or 'none'. Defaults to the proxy of the environment.
  tls: client_tls | TLS options
dialogue_step:
  +one: dialogue_actions
dialogue_actions:
  send: text | Text to send
  send_hex: text | Bytes to send, such as "0a ff"
  expect: text | A regex that the response must match
  expect_hex: text | Bytes that the response must contain, such as "0a ff"
discovered_port:
  port: 1..65535 | Overrides the port of the discovered address
discovered_url:
  +: discovered_port
  scheme: text | The URL scheme, unless the discovered address has one
  path: text | The URL path, unless the discovered address has one
