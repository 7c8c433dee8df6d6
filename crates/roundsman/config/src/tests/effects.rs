//! No setting is accepted and ignored: each key of the schema has a rule or an exemption.

use std::collections::BTreeSet;

use base::Wall;

use crate::{parse, schema};

/// The keys that a rule is about, and a config in which `<A~B>` is a right and a wrong part. A config
/// that starts with `{` is one target.
#[rustfmt::skip]
const RULES: &[(&str, &str)] = &[
    ("latency timeout", "{ http: { url: 'http://a', expect: { latency: 5s } }, timeout: <6s~5s> }"),
    ("warn", "{ tcp: 'a:1', warn: { latency: <1s~3s> } }"),
    ("warn", "{ http: { url: 'http://a', expect: { latency: 1s } }, warn: { latency: <500ms~1s> } }"),
    ("push", "{ push: { cron: '0 3 <29~30> 2 *' }, warn: { latency: 30m } }"),
    ("tls", "{ http: { url: '<https~http>://a', tls: { verify: false } } }"),
    ("matches", "{ http: { url: 'http://a', expect: { body: { matches: 'ok|<fine~>' } } } }"),
    ("not_matches", r#"{ http: { url: 'http://a', expect: { body: { not_matches: <'\ba'~"\ba"> } } } }"#),
    ("not_matches", "{ http: { url: 'http://a', expect: { body: { not_matches: '<(?i)a~/a/i>' } } } }"),
    ("labels", "{ tcp: 'a:1', labels: { <team~paused>: true } }"),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { alertname: <TargetDown~NodeDown>, team: a } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1', labels: { team: a } }]"),
    ("groups", "status_page: { groups: [{ name: g<, services: a~> }] }\ntargets: [{ name: a, tcp: 'a:1', labels: { status_page: a } }]"),
    ("title", "status_page: { title: a }\ntargets: [{ name: a, tcp: 'a:1', labels: { <status_page~team>: a } }]"),
    ("matches", "{ http: { url: 'http://a', expect: { body: { matches: '<OK~[OK]>' } } } }"),
    ("labels", "targets: [{ name: a, tcp: 'a:1', labels: { status_page: a } }, { name: b, tcp: 'a:1', labels: { status<_~->page: b } }]"),
    ("webhook", "alerts: [{ name: s, webhook: { url: 'http://a', body: { text: '<{{title}}~{title}>' } } }]"),
    ("webhook", "alerts: [{ name: s, <discord~webhook>: 'https://discord.com/api/webhooks/1/a' }]"),
    ("join", "cluster: { listen: '127.0.0.1:7718', join: ['127.0.0.2:<7718~7717>'] }"),
    ("each", "<cluster: { listen: '127.0.0.1:1' }~>\ntargets: [{ name: a, tcp: 'a:1', from: { each: all } }]"),
    ("code", "{ dns: { name: a.example, expect: { code: <NOERROR~NXDOMAIN>, records: 10.0.0.1 } } }"),
    ("records", "{ dns: { name: a.example, type: MX, expect: { records: '<10 ~>mx.a.example' } } }"),
    ("command", "node: { exec: true }\ntargets: [{ name: a, exec: [a, <-d~-h>, '|', b] }]"),
    ("token", "{ http: { url: 'http://a', auth: { bearer: { token: '<~Bearer >abc' } } } }"),
    ("password", "{ http: { url: 'http://a', auth: { basic: { username: u, password: <a~/run/secrets/a> } } } }"),
    ("headers", "{ http: { url: 'http://a', headers: { X-Key: '<$5~$API_KEY>' } } }"),
    ("header", "{ http_steps: [{ name: a, url: 'http://a', expect: { status: <302~200> }, capture: { v: { header: Location } } }] }"),
    ("follow_redirects", "{ http: { url: 'http://a', follow_redirects: false, expect: { <status: 301, ~>headers: { Location: a } } } }"),
    ("not_matches", "{ http: { url: 'http://a', expect: { body: { matches: ok, not_matches: <error~ok> } } } }"),
    ("json greater less", "{ http: { url: 'http://a', expect: { body: { json: [{ path: $.n, greater: <9~10> }, { path: $.n, less: 10 }] } } } }"),
    ("query value", "{ postgres: { url: 'postgres://u@a', <query: SELECT a, ~>expect: { value: false } } }"),
    ("mysql query value", "{ mysql: { url: 'mysql://u@a', <query: SELECT a, ~>expect: { value: false } } }"),
    ("starttls", "{ tls: { address: 'a:<587~465>', starttls: smtp } }"),
    ("starttls", "{ tls: 'a:<465~587>' }"),
    ("each", "{ tcp: 'a:1', from: { each: [<eu~all>] } }"),
    ("paused", "targets: [{ name: a, tcp: 'a:1', paused: <false~true> }, { name: b, tcp: 'a:1', depends_on: a }]"),
    ("previous_name title", "{ tcp: 'a:1', previous_name: s<~, title: u> }"),
    ("title", "targets: [{ name: a, tcp: 'a:1' }, { name: b, tcp: 'a:1', title: <c~a> }]"),
    ("title", "targets: [{ name: a, tcp: 'a:1', title: <c~b> }, { name: b, tcp: 'a:1' }]"),
    ("title", "targets: [{ name: a, tcp: 'a:1', title: c }, { name: b, tcp: 'a:1', title: <d~c> }]"),
    ("previous_name", "targets: [{ name: b, previous_name: a, tcp: 'a:1' }, { name: <c~a>, tcp: 'a:1' }]"),
    ("previous_name", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, depends_on: [<b~c>] }]\ntargets: [{ name: b, previous_name: a, tcp: 'a:1' }]"),
    ("previous_name", "status_page: { targets: [b], groups: [{ name: g, services: <a~c> }] }\ntargets: [{ name: b, previous_name: a, tcp: 'a:1' }]"),
    ("notify", "alerts: [{ name: s, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1', notify: <s~t> }]"),
    ("notify", "alerts: [{ name: s, slack: 'http://a' }]\ndiscover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, notify: <s~t> }]"),
    ("notify", "defaults: { notify: s }\nalerts: [{ name: s, slack: 'http://a', match: none }]\ntargets: [{ name: a, tcp: 'a:1'<~, notify: []> }]"),
    ("default", "alerts: [{ name: s, slack: 'http://a', default: true<, match: none~> }]"),
    ("enabled", "{ tcp: 'a:1', enabled: true, <group: a~paused: true> }"),
    ("regex replacement", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, relabel_configs: [{ source_labels: [a], regex: '(.*):.*', target_label: b, replacement: '<$1~$2>' }] }]"),
    ("replacement", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, relabel_configs: [{ source_labels: [a], target_label: b, replacement: '$1<-~_>a' }] }]"),
    ("read token", "api: { token: 0123456789abcdef0123456789abcdef, read: { token: 0123456789abcdef0123456789abcde<0~f> } }"),
    ("allow_targets", "api: { allow_targets: [<127~10>.0.0.0/8], token: 0123456789abcdef0123456789abcdef }"),
    ("push", "{ push: 1h, <group: a~timeout: 5s> }"),
    ("cert_valid_for tcp", "{ tcp: { address: 'a:1', tls: <true~false> }, warn: { cert_valid_for: 9d } }"),
    ("cert_valid_for tls", "{ tls: { address: a, cert_valid_for: <7d~30d> }, warn: { cert_valid_for: 9d } }"),
    ("cert_valid_for", "{ tls: { address: a, cert_valid_for: 30d }, warn: { cert_valid_for: <off~9d> } }"),
    ("grpc", "{ grpc: { address: 'a:1', tls: <true~false> }, warn: { cert_valid_for: 9d } }"),
    ("websocket", "{ websocket: '<wss~ws>://a', warn: { cert_valid_for: 9d } }"),
    ("postgres sslmode", "{ postgres: 'postgres://u@a?sslmode=<require~disable>', warn: { cert_valid_for: 9d } }"),
    ("dns transport", "{ dns: { name: a.example, server: b, transport: <tls~tcp> }, warn: { cert_valid_for: 9d } }"),
    ("method body", "{ http: { url: 'http://a', method: <GET~HEAD>, expect: { body: { matches: ok } } } }"),
    ("status", "{ http: { url: 'http://a', expect: { status: <200~204>, body: { not_matches: error } } } }"),
    ("matches", "{ http: { url: 'http://a', expect: { body: { matches: '<ok~.*>' } } } }"),
    ("max_body", "{ http: { url: 'http://a', max_body: 1KiB, method: <GET~HEAD> } }"),
    ("auth", "{ http: { url: 'http://<~u:p@>a', auth: { bearer: { token: t } } } }"),
    ("ip", "{ dns: { name: a.example, server: 10.0.0.1, ip: <ipv4~ipv6> } }"),
    ("ip", "{ http: { url: 'http://<a~[::1]>:80/', ip: ipv4 } }"),
    ("depends_on", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, depends_on: [<a~b>] }]\ntargets: [{ name: a, tcp: 'a:1' }]"),
    ("source_labels", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, relabel_configs: [{ source_labels: [__meta_<~kubernetes_>pod_name], target_label: a }] }]"),
    ("groups", "status_page: { groups: [{ name: g, services: a }] }\ntargets: [{ name: a, tcp: 'a:1', labels: { status_page: a, status_page_group: <g~h> } }]"),
    ("http2 url", "{ http: { url: '<https~http>://a', http2: true } }"),
    ("keep_alive", "{ http: { url: 'http://a', keep_alive: true, method: <GET~POST> } }"),
    ("resolver", "{ http: { url: 'http://<a~10.0.0.1>', resolver: 10.0.0.53 } }"),
    ("follow_redirects max_redirects", "{ http: { url: 'http://a', follow_redirects: <true~false>, max_redirects: 3 } }"),
    ("stream", "{ http: { url: 'http://a', stream: true, expect: { <status: 200~body: { matches: a }> } } }"),
    ("http_steps capture", "{ http_steps: [{ name: a, url: 'http://a', method: <GET~HEAD>, capture: { v: { regex: a } } }] }"),
    ("icmp max_loss packets", "{ icmp: { address: a, packets: <5~3>, max_loss: 20 } }"),
    ("send", r#"{ tcp: { address: 'a:1', dialogue: [{ send: <"PING\r\n"~'PING\r\n'> }] } }"#),
    ("records", "{ dns: { name: a.example, type: <MX~A>, expect: { records: '10 mx.a.example.' } } }"),
    ("records", "{ dns: { name: a.example, type: <AAAA~A>, expect: { records: '2001:db8::1' } } }"),
    ("matches", "{ http: { url: 'http://a', expect: { body: { matches: '<~[BODY].>status == UP' } } } }"),
    ("probes", "discover: [{ name: vms, file_sd: { files: a.yml }, probes: { ssh: tcp }, relabel_configs: [{ target_label: module, replacement: <ssh~http_2xx> }] }]"),
    ("webhook", r#"alerts: [{ name: s, webhook: { url: 'http://a', body: { open: '{{ state == "<down~firing>" }}' } } }]"#),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { zone: eu, alertname: <ZoneUnreachable~TargetDown> } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1' }]"),
    ("command", "node: { exec: true }\ntargets: [{ name: a, exec: <'a | b'~[a, '|', b]> }]"),
    ("exec", "node: { exec: <true~false> }\ntargets: [{ name: a, exec: a }]"),
    ("confirm", "{ tcp: 'a:1', <fall~confirm>: 1 }"),
    ("ignore_uplink", "{ push: { every: 1h }, ignore_uplink: <false~true> }"),
    ("retention_months", "node: { retention_months: <1~0> }"),
    ("weight", "node: { weight: <1~2> }"),
    ("interval grace", "{ push: { every: 1d, grace: 10m }, interval: <1m~24h> }"),
    ("retry_interval", "{ tcp: 'a:1', retry_interval: 1s, fall: <2~1>, rise: 1 }"),
    ("retry_interval", "{ tcp: 'a:1', retry_interval: 1s, fall: 1, rise: <2~1> }"),
    ("retry_interval", "defaults: { retry_interval: <5s~10s> }\ntargets: [{ name: a, tcp: 'a:1' }]"),
    ("retry_interval", "defaults: { retry_interval: 5s }\ntargets: [{ name: a, tcp: 'a:1', fall: 1, rise: <2~1> }]"),
    ("retry_interval", "alerts: [{ name: s, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1', interval: 5m }, { name: b, tcp: 'a:1', depends_on: a, interval: 1m<~, retry_interval: 5s> }]"),
    ("retry_interval", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, retry_interval: <5s~1m> }]"),
    ("retry_interval", "{ domain: example.org, interval: 1h<~, retry_interval: 5s> }"),
    ("labels", "{ tcp: 'a:1', labels: { <team~retry_interval>: 5s } }"),
    ("each down_if", "{ tcp: 'a:1', from: { each: [<eu, us~eu>], down_if: any } }"),
    ("depends_on", "targets: [{ name: a, tcp: 'a:1' }, { name: b, tcp: 'a:1', depends_on: <a~c> }]"),
    ("depends_on", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp }]\ntargets: [{ name: b, tcp: 'a:1', depends_on: <vms~vm>/a }]"),
    ("probe", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: { http: { expect: { latency: <1s~9s> } } } }]"),
    ("relabel_configs action target_label modulus source_labels", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, relabel_configs: [{ action: <replace~keep>, source_labels: [a], target_label: b }] }]"),
    ("name_from", "discover: [{ name: vms, dns_sd: { names: a.example }, probe: tcp, relabel_configs: [{ source_labels: [__meta_dns_name], target_label: a }], name_from: <a~b> }]"),
    ("source_labels", "discover: [{ name: k, kubernetes_sd: { role: pod, api_server: 'http://a' }, probe: tcp, relabel_configs: [{ source_labels: [__meta_kubernetes_<pod~service>_name], target_label: a }] }]"),
    ("webhook", "alerts: [{ name: s, webhook: { url: 'http://a', body: { to: '{{ items[0].labels.<team~owner> }}' } } }]\ntargets: [{ name: a, tcp: 'a:1', labels: { team: a } }]"),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { zone: eu<, alertname: ZoneUnreachable~> } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1' }]"),
    ("source_labels", "discover: [{ name: k, kubernetes_sd: { role: pod, api_server: 'http://a' }, probe: tcp, relabel_configs: [{ source_labels: [__meta_kubernetes_<~pod_>namespace], target_label: a }] }]"),
    ("target_label", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, relabel_configs: [{ source_labels: [a], target_label: <~__>b }] }]"),
    ("max_redirects", "{ http: { url: 'http://a', max_redirects: 3, expect: { status: <2xx~3xx> } } }"),
    ("defaults", "defaults: { interval: 1m }\ntargets: [{ name: a, tcp: 'a:1', <fall: 1~interval: 5s> }]"),
    ("depends_on", "alerts: [{ name: s, slack: 'http://a', match: { target: [a<, b~>] } }, { name: t, slack: 'http://a', match: { target: b } }]\ntargets: [{ name: a, tcp: 'a:1', depends_on: b }, { name: b, tcp: 'a:1' }]"),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { alertname: TargetSlow } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1', <warn: { latency: 1s }~fall: 1> }]"),
    ("label", "cluster: { label: a<, listen: '127.0.0.1:1'~> }"),
    ("type port", "discover: [{ name: vms, dns_sd: { names: a.example, type: <A~SRV>, port: 80 }, probe: tcp }]"),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { target: [a, <b~c>] } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1' }, { name: b, tcp: 'a:1' }]"),
    ("match group", "alerts: [{ name: s, slack: 'http://a', match: { group: [a.b, <a.b~a-b>] } }]\ntargets: [{ name: a, tcp: 'a:1', group: a.b }]"),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { alertname: <NodeDown~NodeDead> } }]"),
    ("states", "alerts: [{ name: s, slack: 'http://a', states: [<warning~down>], match: { alertname: [NodeOverloaded] } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1' }]"),
    ("states", "alerts: [{ name: s, slack: 'http://a', states: [<down~up>] }]"),
    ("unchecked", "alerts: [{ name: s, slack: 'http://a', states: [down, <up~unknown>], unchecked: false }]"),
    ("alive hours", "alerts: [{ name: s, <slack~alive>: 'http://a', hours: '09:00-17:00' }]"),
    ("alive after", "alerts: [{ name: s, <slack~alive>: 'http://a', after: 1m }]"),
    ("alertmanager remind", "alerts: [{ name: s, <slack~alertmanager>: 'http://a', remind: 1h }]"),
    ("tls verify", "alerts: [{ name: s, webhook: '<https~http>://a', tls: { verify: false } }]"),
    ("mail", "alerts: [{ name: s, mail: { server: a, from: a@a.example, to: a@a.example, tls: <tls~none> }, tls: { verify: false } }]"),
    ("alerts", "alerts: [{ name: s, slack: 'http://a', alerts: false<~, after: 5m> }]"),
    ("alerts", "alerts: [{ name: s, <slack~alertmanager>: 'http://a', alerts: false }]"),
    ("for cron", "maintenance: [{ name: w, cron: '<0~*> 3 * * *', for: 1h }]"),
    ("for cron", "maintenance: [{ name: w, cron: '0 0 * * *', for: <23h~24h> }]"),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { alertname: [TargetDown, NodeDown], team: <a~b> } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1', labels: { team: a } }]"),
    ("name", "maintenance: [{ name: a, cron: '0 3 * * *', for: 1h }, { name: <b~a>, cron: '0 5 * * *', for: 1h }]"),
    ("services groups", "status_page: { groups: [{ name: g, services: <Shop~a> }] }\ntargets: [{ name: a, tcp: 'a:1', labels: { status_page: Shop } }]"),
    ("labels", "{ tcp: 'a:1', labels: { <status_page~statusPage>: true } }"),
    ("labels", "{ tcp: 'a:1', labels: { <status_page~team>: a, status_page_group: b } }"),
    ("labels", "metrics: { labels: <team~teams> }\ntargets: [{ name: a, tcp: 'a:1', labels: { team: a } }]"),
    ("per_target", "metrics: { labels: group, per_target: <true~false> }"),
    ("node", "{ tcp: 'a:1', from: { node: a<~, each: all> } }"),
    ("docker container optional", "{ docker: { container: a, optional: true }, from: <{ node: a }~eu> }"),
    ("daemon", "{ docker: { container: a, daemon: <nas~/var/run/docker.sock> } }"),
    ("docker_sd", "discover: [{ name: d, docker_sd: {}<~, probe: tcp> }]"),
    ("from zone", "node: { zone: eu }\ntargets: [{ name: a, tcp: 'a:1', from: <eu~us> }]"),
    ("forget_unlisted_after join", "cluster: { listen: '127.0.0.1:1', forget_unlisted_after: 1m, join: [<'a:1'~>] }"),
    ("webhook", "alerts: [{ name: s, webhook: 'http://a/<~{{title}}>' }]"),
    ("headers", "alerts: [{ name: s, webhook: { url: 'http://a', <body~headers>: { a: '{{ title }}' } } }]"),
    ("body", "alerts: [{ name: s, webhook: { url: 'http://a', body: { '<a~{{ state }}>': b } } }]"),
    ("body", "alerts: [{ name: s, webhook: { url: 'http://a', body: { a: '<[DOWN]~[ENDPOINT_NAME]>' } } }]"),
    ("exec", "alerts: [{ name: s, exec: [<sh, -c~echo>, $ROUNDSMAN_TITLE] }]"),
    ("exec", "alerts: [{ name: s, exec: [echo, '<a$BCD~$HOSTNAME$> is down'] }]"),
    ("command", "node: { exec: true }\ntargets: [{ name: a, exec: 'check -H <$HOST~$HOSTADDRESS$>' }]"),
    ("url", "{ http: 'http://a/<b~{{ b }}>' }"),
    ("headers", "alerts: [{ name: s, webhook: { url: 'http://u:p@a', headers: { <X-Key~Authorization>: b } } }]"),
    ("alertmanager", "alerts: [{ name: s, alertmanager: 'http://a/api/v<2~1>/alerts' }]"),
    ("states", "alerts: [{ name: s, pagerduty: abc, states: [down<, up~>] }]"),
    ("start end", "maintenance: [{ name: w, start: '2099-01-01T00:00', end: '<2099~2098>-01-02T00:00' }]"),
    ("target", "status_page: { targets: [a, { target: <b~c>, name: B }] }\ntargets: [{ name: a, tcp: 'a:1' }, { name: b, tcp: 'a:1' }]"),
    ("target", "status_page: { targets: [a] }\ntargets: [{ name: a, tcp: 'a:1', labels: { <status_page_group~status_page>: b } }]"),
    ("status_pages", "api: { <~read: open, >token: '0123456789abcdefghij' }\nstatus_pages: [{ name: p, targets: [a], password: b }]"),
    ("host", "api: { url: 'http://a' }\nstatus_pages: [{ name: p, targets: [a], host: <b~a> }]"),
    ("match", "status_pages: [{ name: p, match: { team: <a~b> } }]\ntargets: [{ name: a, tcp: 'a:1', labels: { team: a } }]"),
    ("groups", "status_pages: [{ name: p, match: { target: a }, groups: [{ name: g, services: <a~b> }] }]\ntargets: [{ name: a, tcp: 'a:1' }, { name: b, tcp: 'a:1' }]"),
    ("password", "api: { <~read: open, >token: '0123456789abcdefghij' }\nstatus_page: { targets: [a], password: b }"),
    ("match", "status_page: { match: { team: <a~b> }, groups: [{ name: g, services: a }] }\ntargets: [{ name: a, tcp: 'a:1', labels: { team: a } }]"),
    ("notify", "alerts: [{ name: s, slack: 'http://a'<, alerts: false~> }, { name: t, slack: 'http://b' }]\nstatus_pages: [{ name: p, targets: [a], notify: s }]"),
    ("notify", "alerts: [{ name: s, slack: 'http://a', alerts: false }, { name: t, pagerduty: abc }]\nstatus_page: { targets: [a], notify: [s<~, t>] }"),
    ("embed", "status_pages: [{ name: p, targets: [a], embed: 'https://a.example<~/page>' }]"),
    ("for", "maintenance: [{ name: w, cron: '0 3 * * *', for: 30<m~ms> }]"),
    ("match", "maintenance: [{ name: w, cron: '0 3 * * *', for: 1h, match: { team: a<~, node: n1> } }]\ntargets: [{ name: a, tcp: 'a:1', labels: { team: a } }]"),
    ("match", "alerts: [{ name: s, slack: 'http://a', match: { target: <a~b>, alertname: CertificateEndsSoon } }, { name: t, slack: 'http://a' }]\ntargets: [{ name: a, tls: a }, { name: b, tcp: 'a:1' }]"),
    ("labels", "targets: [{ name: a, tcp: 'a:1', labels: { status_page: a, status_page_group: g } }, { name: b, tcp: 'a:1', labels: { status_page: a, status_page_group: <g~h> } }]"),
    ("depends_on", "alerts: [{ name: s, slack: 'http://a' }]\ntargets: [{ name: a, tcp: 'a:1', interval: <1m~10m> }, { name: b, tcp: 'a:1', depends_on: a }]"),
    ("url", "api: { url: 'http://<a.example~0.0.0.0>:7717' }"),
    ("public_listen", "api: { listen: '0.0.0.0:7717', public_listen: '127.0.0.1:<8080~7717>' }"),
    ("from", "{ tcp: 'a:1', from: [<eu~all>] }"),
    ("resolver proxy", "{ http: { url: 'http://a', resolver: 10.0.0.53<~, proxy: 'http://p:1'> } }"),
    ("code", "{ dns: { name: a.example, expect: { code: <NOERROR~NXDOMAIN>, not_matches: '^10' } } }"),
    ("any", "{ http: { url: 'http://a', expect: { body: { json: { path: '$.a<[*]~>', equals: ok, any: true } } } } }"),
    ("status", "{ http: { url: 'http://a', expect: { <status: 301, ~>headers: { Location: a } } } }"),
    ("domain_valid_for", "{ <domain~tls>: a.example, warn: { domain_valid_for: 60d } }"),
    ("domain_valid_for", "{ domain: a.example, warn: { domain_valid_for: <60d~2m> } }"),
    ("domain", "{ <tls~domain>: a.example, warn: { latency: 1s } }"),
    ("expires", "{ domain: { name: a.example, expires: 2099-03-01<~, server: 'http://b'> } }"),
    ("bootstrap", "{ domain: { name: a.example, bootstrap: 'http://a'<~, server: 'http://b'> } }"),
    ("source", "{ icmp: { address: a, source: 10.0.0.1<~, ip: ipv6> } }"),
    ("source", "{ icmp: { address: '<10.0.0.2~::1>', source: 10.0.0.1 } }"),
    ("cert_valid_for", "{ tls: a, warn: { cert_valid_for: <30d~1m> } }"),
    ("labels", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: <http~tcp>, labels: { __scheme__: https } }]"),
    ("labels", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, labels: { __scrape_interval<~l>__: 30s } }]"),
    ("labels", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, labels: { <team~module>: http_2xx } }]"),
    ("name_from", "discover: [{ name: vms, file_sd: { files: a.yml }, probe: tcp, name_from: pod, relabel_configs: [{ action: labeldrop, regex: <team~pod> }] }]"),
    ("labels", "{ tcp: 'a:1', labels: { <team~__scrape_interval__>: 60s } }"),
    ("cert_valid_for", "{ http: '<https~http>://a', warn: { cert_valid_for: 30d } }"),
    ("dialogue", "{ tcp: { address: 'a:1', dialogue: [{ expect: 'PONG<~|>' }] } }"),
    ("labels", "{ tcp: 'a:1', labels: { runbook: 'http://a/<b~{{ $labels.instance }}>' } }"),
    ("body", "alerts: [{ name: s, webhook: { url: 'http://a', body: { a: '<${{ title }}~${NAME}>' } } }]"),
    ("message", "alerts: [{ name: s, <slack~webhook>: 'http://a', message: { title: a } }]"),
    ("message", "alerts: [{ name: s, slack: 'http://a', message: { body: '<${{ title }}~${NAME}>' } }]"),
    ("zone", "alerts: [{ name: s, <slack~alive>: 'http://a', zone: Asia/Tokyo }]"),
    ("apprise urls", "alerts: [{ name: s, apprise: { url: 'http://a/notify<~/key>', urls: 'pbul://a' } }]"),
    ("tag", "alerts: [{ name: s, apprise: { url: 'http://a/notify', tag: a<~, urls: 'pbul://a'> } }]"),
    ("oidc roles admin operate", "api: { url: 'https://a', oidc: { issuer: 'https://b', client_id: c, client_secret: '0123456789abcdefghij', roles: { admin: [<ops~>], operate: [] } } }"),
    ("role read", "api: { read: open, tokens: [{ name: a, token: '0123456789abcdefghij', role: <admin~read> }] }"),
];

/// Keys without a rule, by the reason why they need none.
#[rustfmt::skip]
const EXEMPT: &[(&str, &str)] = &[
    ("It selects or contains other keys.",
     "announce api authorization basic basic_auth bearer cluster discord discover dns_sd expect \
      file_sd gotify http http_sd kubernetes_sd maintenance metrics namespaces node ntfy oauth2 pagerduty pushover \
      selectors slack status_page steps targets teams telegram tls_config tokens udp"),
    ("It is always sent or used to connect, so a wrong value makes a check, a list or a delivery fail.",
     "address advertise api_server bearer_token bearer_token_file ca_file cert_file chat client_id client_secret \
      client_secret_file close credentials credentials_file database endpoint_params field file files \
      insecure_skip_verify key key_file listen min_version names own_namespace password_file path \
      proxy_url scheme scopes send_hex server server_name service to token_file \
      token_url topic traceparent ttl uplink user user_file username"),
    ("Every sign-in uses it, and the log names a claim that the provider does not send.",
     "groups_claim issuer name_claim session"),
    ("It is a condition that every result must satisfy. The parser rejects contradictions.",
     "absent at_least at_most equals exists expect_hex fail_on_warning min_rows not_equals present rows"),
    ("It applies to every target, list or node that has it.",
     "days every fall logo logo_file probe_modules refresh rise text"),
    ("Every visitor of the page sees it. The parser rejects invalid values.",
     "accent description footer hide_title icon icon_file language strings stylesheet stylesheet_file subscribe_url support_url timezone"),
    ("Its effect depends on the entries of a list, which a config does not show.",
     "separator"),
];

/// The errors or warnings for one side of a rule.
fn findings(rule: &str, side: usize) -> Vec<String> {
    let mut parts = rule.split(['<', '>']);
    let mut yaml = String::new();
    while let Some(fixed) = parts.next() {
        yaml += fixed;
        yaml.extend(parts.next().and_then(|both| both.split('~').nth(side)));
    }
    if let Some(keys) = yaml.strip_prefix('{') {
        yaml = format!("targets: [{{ name: t, {keys}]");
    }
    match parse("c", &yaml, &|_| None) {
        Ok(config) => config.warnings(Wall(0)),
        Err(errors) => errors.iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn each_rule_reports_the_mistake_and_not_its_correction() {
    let wrong = RULES.iter().filter_map(|(_, rule)| {
        let [right, wrong] = [0, 1].map(|side| findings(rule, side));
        (!right.is_empty() || wrong.is_empty())
            .then(|| format!("{rule}\n  {right:?}\n  {wrong:?}\n"))
    });
    assert_eq!(wrong.collect::<String>(), "");
}

#[test]
fn each_key_of_the_schema_has_a_rule_or_an_exemption() {
    let schema = schema();
    let definitions = schema["definitions"].as_object().unwrap().values();
    let mappings = definitions
        .chain([&schema])
        .filter_map(|it| it["properties"].as_object());
    let keys: BTreeSet<&str> = mappings
        .flat_map(|it| it.keys())
        .map(String::as_str)
        .collect();
    let listed = (RULES.iter().map(|it| it.0)).chain(EXEMPT.iter().map(|it| it.1));
    let listed: BTreeSet<&str> = listed.flat_map(str::split_whitespace).collect();
    let (missing, obsolete) = (&keys - &listed, &listed - &keys);
    assert!(
        missing.is_empty() && obsolete.is_empty(),
        "add a rule or an exemption for {missing:?}; remove {obsolete:?}"
    );
}
