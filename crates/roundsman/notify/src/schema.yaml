# The keys of `alerts` and `maintenance`. schema.rs in the config crate describes the notation.
sink:
  +one: sinks
  +: route
  name!: text | public | Identifies the sink in metrics, logs and commands
  alerts: boolean | public | Whether the sink receives alerts. Set it to false for the subscribers of a status page. Defaults to true.
  states: some down/unknown/up/warning | public | The kinds of notification to send. Defaults to all.
  unchecked: boolean | public | Whether the state down includes targets that cannot be checked. Defaults to true.
  match: =none or map of some text | public | The labels of the targets to notify about, besides those that name the sink in 'notify'. Defaults to all targets.
  default: boolean | public | Whether targets that are added through the web UI or the API name this sink, unless they choose others. Defaults to false.
  after: duration or 0..0 | public | How long an alert must last before it is sent. Defaults to 0s.
  remind: duration | public | The interval between reminders. Defaults to never.
  hours: some text | public | When new alerts and reminders are sent, such as "mon-fri 09:00-17:00". Defaults to always.
  timeout: duration | public | The time limit for sending one notification
  zone: text | public | The time zone of 'hours' and of the times in messages, such as Europe/Berlin. Defaults to UTC.
  message: message | public | Templates that replace the default message of a chat, push or mail service
message:
  title: text | public | A template for the title, or for the subject of a mail
  body: text | public | A template for the text below the title
sinks:
  webhook: text or webhook | url | Posts JSON or a template to a URL
  alertmanager: some text or endpoint | url | The URLs of one or more Alertmanagers
  mail: mail | Sends email through an SMTP server
  exec: some text or exec_sink | program | A program with its arguments, or a shell command
  slack: text or endpoint | url | A Slack webhook URL
  discord: text or endpoint | url | A Discord webhook URL
  teams: text or endpoint | url | A Microsoft Teams webhook URL
  ntfy: text or ntfy | url | An ntfy topic, such as https://ntfy.sh/TOPIC
  gotify: gotify | A Gotify server
  pushover: pushover | A Pushover user
  telegram: telegram | A Telegram chat
  pagerduty: text or pagerduty | url | A PagerDuty routing key
  apprise: text or apprise | url | An Apprise API server, such as http://apprise.example.org:8000/notify/KEY
  alive: text or alive | url | A URL that receives regular heartbeats while alerting works

endpoint:
  url!: text | url | An http:// or https:// URL
  headers: map of text | headers | Additional request headers
service:
  +: endpoint
  url: text | url | Overrides the URL of the service
webhook:
  +: endpoint
  body: anything | template | A template for the request body, as text or as a JSON structure
ntfy:
  +: endpoint token
  url: text | url | The URL of the server or topic. Defaults to https://ntfy.sh.
  topic: text | The topic. Defaults to the last segment of the URL.
gotify:
  +: endpoint token
pushover:
  +: service token
  user: text | The user key
  user_file: text | file | A file that contains the user key
telegram:
  +: service token
  chat!: text | public | The ID of the chat
  topic: 1..2147483647 | public | The ID of a topic in the chat (message_thread_id)
pagerduty:
  +: service
  key: text | The routing key
  key_file: text | file | A file that contains the routing key
apprise:
  +: endpoint
  tag: text | public | Selects the services of the stored configuration by their tags
  urls: some text | The Apprise URLs of the services, for a server URL without a key
alive:
  +: endpoint
  every: duration | public | The time between heartbeats. Defaults to 1m.
  method: GET/POST | public | The request method. Defaults to GET.
mail:
  +: password
  server!: text | host | HOST or HOST:PORT. The default port is 587.
  tls: tls/starttls/none | public | The encryption. Defaults to tls on port 465, and to starttls otherwise.
  user: text | public | The user name
  from!: text | public | The sender's address
  to!: some text | public | The recipients' addresses
exec_sink:
  command!: some text | program | A program with its arguments, or a shell command

window:
  +one: window_starts
  name!: text | public | The name of the window
  end: text | public | When a one-time window ends
  for: duration | public | How long the window lasts. Required unless it has 'end'.
  zone: text | public | The time zone of 'cron', and of times without an offset. Defaults to UTC.
  match: map of some text | public | The labels of the targets that the window covers. Defaults to all targets.
  text: text | public | An announcement for the public status page
  announce: boolean | public | Whether status pages, their feeds and their subscribers show the window. Defaults to true.
window_starts:
  cron: text | public | When a recurring window starts, such as "0 3 * * sun"
  start: text | public | When a one-time window starts, such as 2030-01-31T22:00 or 2030-01-31T22:00:00Z
