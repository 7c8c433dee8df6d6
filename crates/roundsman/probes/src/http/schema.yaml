# The keys of the `http` probe. schema.rs in the config crate describes the notation.
probes:
  http: text or http | Sends an HTTP request. The short form is the URL.
discovered_probes:
  http: nothing or discovered_http | Sends an HTTP request
discovered_http:
  +: http discovered_url
  -: url
http:
  +: ip close
  url!: text | An http:// or https:// URL
  method: text | public | The request method. Defaults to GET.
  headers: map of header_value | headers | Request headers
  body: text | The request body
  auth: http_auth | Credentials
  traceparent: boolean | private | Sends a W3C traceparent header with a new trace id. Defaults to false.
  follow_redirects: boolean | public | Follows redirects. Defaults to true.
  max_redirects: 1..50 | public | The maximum number of redirects. Defaults to 10.
  max_body: text | public | The maximum size of a body that 'expect.body' inspects. Defaults to 10MiB.
  stream: boolean | public | The body never ends, so the check does not wait for it. Defaults to false, except for the content types of streams.
  http2: boolean | public | Offers HTTP/2 on TLS connections. Defaults to false.
  keep_alive: boolean | public | Reuses the connection for the next check. Defaults to false.
  proxy: text | proxy | http://HOST:PORT or socks5://HOST:PORT
  resolver: text | private | The IP address of the name server for the URL's host
  tls: tls_options | public | TLS options
  expect: http_expect | The conditions that the response must satisfy
header_value: text or header_file
header_file:
  file!: text | file | A file that contains the header's value
auth:
  +one: auth_schemes
auth_schemes:
  basic: basic_auth | A user name and password
  bearer: token | A bearer token
http_auth:
  +one: http_auth_schemes
http_auth_schemes:
  +: auth_schemes
  oauth2: oauth2 | OAuth2 client credentials
oauth2:
  token_url!: text | url | The URL of the token endpoint
  client_id!: text | private | The client identifier
  client_secret: text | The client secret
  client_secret_file: text | file | A file that contains the client secret
  scopes: some text | private | The scopes to request
  endpoint_params: map of text | Further form parameters, such as audience
  tls: tls_options | private | TLS options for the token endpoint
http_expect:
  +: certificate
  status: some text | public | Codes, ranges such as 200-299, or classes such as 2xx. Defaults to 200-299.
  headers: map of header_rule | private | A regex or rules for each response header
  body: body_rules | Rules for the response body
  latency: duration | public | The check fails if it takes longer than this
patterns:
  matches: some text | public | Regexes that must all match
  not_matches: some text | public | Regexes that must not match
header_rule: text or header_rules
header_rules:
  +: patterns
  present: boolean | private | Whether the header must be present or absent
body_rules:
  +: patterns
  json: some json_rule | Rules for values in a JSON body
json_rule:
  +one: json_comparisons
  path!: text | public | A JSONPath, such as $.status
  any: boolean | private | Passes if any selected value satisfies the comparison, instead of all
json_comparisons:
  exists: boolean | private | The path selects a value. Must be true.
  absent: boolean | private | The path selects no value. Must be true.
  equals: anything | private | The value equals this
  not_equals: anything | private | The value differs from this
  less: text | private | The value is less than this
  at_most: text | private | The value is at most this
  greater: text | private | The value is greater than this
  at_least: text | private | The value is at least this
  matches: text | public | The value matches this regex
