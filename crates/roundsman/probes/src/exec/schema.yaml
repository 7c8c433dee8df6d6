# The keys of the `exec` probe. schema.rs in the config crate describes the notation.
probes:
  exec: some text or exec | Runs a program on nodes with node.exec. The short form is the command.
exec:
  command!: some text | A program with its arguments, or a shell command
  fail_on_warning: boolean | Whether exit status 1 is a failure. Set it to false to let the warnings of a Nagios plugin pass. Defaults to true.
