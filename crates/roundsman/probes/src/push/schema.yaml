# The keys of the `push` probe. schema.rs in the config crate describes the notation.
probes:
  push: duration or push | Expects heartbeats from a job. The short form is the time between them.
push:
  +one: push_schedules
  +: token
  zone: text | The time zone of 'cron'. Defaults to UTC.
  grace: duration | How late a heartbeat may be. Defaults to a tenth of the period.
push_schedules:
  every: duration | The expected time between heartbeats, from 1s to 400d
  cron: text | The job's schedule, such as "0 3 * * mon-fri"
