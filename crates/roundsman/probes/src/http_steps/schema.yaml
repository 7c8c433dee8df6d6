# The keys of the `http_steps` probe. schema.rs in the config crate describes the notation.
probes:
  http_steps: list of http_step or http_steps | Sends HTTP requests in order. The short form is the list of steps.
http_steps:
  steps!: list of http_step | The requests, which share their cookies and the target's timeout
  traceparent: boolean | Sends a W3C traceparent header with a new trace id. Defaults to false.
http_step:
  +: http
  -: keep_alive traceparent
  name!: text | Identifies the step in failures
  capture: map of http_capture | Values of the response that later steps can use as ((name))
http_capture:
  json: text | Captures the first value that this JSONPath selects
  header: text | Captures the first value of this header
  regex: text | Captures the first group of this regex, or its whole match
