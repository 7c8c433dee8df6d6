# The keys of the `postgres` probe. schema.rs in the config crate describes the notation.
probes:
  postgres: text or postgres | Logs in to PostgreSQL and runs a query. The short form is the URL.
discovered_probes:
  postgres: nothing or discovered_postgres | Logs in to PostgreSQL and runs a query
discovered_postgres:
  +: postgres discovered_port
  -: url address
postgres:
  +one: postgres_servers
  +: ip certificate password
  user: text | private | The user, unless the URL has one
  database: text | private | The database. Defaults to the user's name.
  query: text | private | One or more statements. Defaults to SELECT 1.
  expect: query_expect | The conditions that the result must satisfy
  sslmode: disable/prefer/require/verify-ca/verify-full | private | Whether TLS is used and verified. Defaults to prefer.
  tls: boolean or tls_options | public | Makes TLS mandatory
postgres_servers:
  url: text | postgres://USER:PASSWORD@HOST:PORT/DATABASE
  address: text | HOST or HOST:PORT. The default port is 5432.
query_expect:
  value: text | private | The text of the first column of the first row
  matches: text | public | A regex that the first column of the first row must match
  rows: 0..20000 | private | The exact number of rows
  min_rows: 1..20000 | private | The minimum number of rows
