# The keys of the `mysql` probe. schema.rs in the config crate describes the notation.
probes:
  mysql: text or mysql | Logs in to MySQL or MariaDB and runs a query. The short form is the URL.
discovered_probes:
  mysql: nothing or discovered_mysql | Logs in to MySQL or MariaDB and runs a query
discovered_mysql:
  +: mysql discovered_port
  -: url address
mysql:
  +one: mysql_servers
  +: ip certificate password
  user: text | private | The user, unless the URL has one
  database: text | private | The database. By default, none is selected.
  query: text | private | One or more statements. Defaults to SELECT 1.
  expect: query_expect | The conditions that the result must satisfy
  sslmode: disable/prefer/require/verify-ca/verify-full | private | Whether TLS is used and verified. Defaults to prefer.
  tls: boolean or tls_options | public | Makes TLS mandatory
mysql_servers:
  url: text | mysql://USER:PASSWORD@HOST:PORT/DATABASE
  address: text | HOST or HOST:PORT. The default port is 3306.
