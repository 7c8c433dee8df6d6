//! Mail over SMTP: plain text. An alert is one mail for all recipients, and a bulletin one for each.
//!
//! The server accepts or refuses each recipient separately (RFC 5321, 3.3).

mod addresses;
mod names;
mod transport;

use base::{Duration, hash64};
use config_reader::decode::Decoder;
use config_reader::error::quote;
use config_reader::secret::Secret;
use config_reader::values::secret;
use config_reader::yaml::Node;
use config_reader::{message, term};
use lettre::message::header::{self, ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0};
use lettre::message::{Mailbox, Mailboxes};
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::extension::{ClientId, Extension, MailParameter};
use lettre::transport::smtp::{Error, commands};
use model::alerting::{Act, Answer, Message};
use model::{Detail, TlsAdvice};
use net::Alpn;
use net::http_client::{HttpClient, Proxy, Stream, start_tls};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::message::content::{Content, Format, Layout};
use crate::message::text::shortened;
use crate::redact::Redactor;
use crate::sinks::kind::{Delivery, SinkKind};
use crate::sinks::parser::{Parser, Source, unused_tls};
use transport::Transport;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Mail {
    host: String,
    port: u16,
    encryption: Encryption,
    login: Option<(String, Secret)>,
    from: Mailbox,
    to: Vec<Mailbox>,
    timeout: Duration,
    /// `None` uses the system's trusted certificates.
    tls: Option<net::tls::options::Tls>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encryption {
    /// Implicit TLS, as on port 465.
    Tls,
    /// Mandatory STARTTLS, as on port 587.
    StartTls,
    None,
}

/// The delay after a temporary error, such as greylisting, that affects all recipients.
const RETRY_AFTER: Duration = Duration::from_mins(1);

const FORMAT: Format = Format {
    layout: Layout::Letter,
    ..Format::PLAIN
};

impl SinkKind for Mail {
    const NAME: &'static str = "mail";
    /// Mail servers may check the sender and scan the body before they respond.
    const TIMEOUT: Duration = Duration::from_mins(1);
    const FORMAT: Option<Format> = Some(FORMAT);

    fn parse(parser: &mut Parser<'_, '_>, node: Node<'_>) -> Option<Self> {
        let decoder = &mut *parser.decoder;
        let at = node.at;
        let route = parser.route.take().unwrap_or_default();
        if route.proxy != Proxy::FromEnvironment {
            let message = message!(
                "{} does not support {}",
                term::key("mail"),
                term::key("proxy")
            );
            decoder.error(parser.at, message);
        }

        let mut fields = decoder.fields(term::key("mail"), node)?;
        let server = fields.read(decoder, "server", Decoder::expanded);
        const MODES: [(&str, Encryption); 3] = [
            ("tls", Encryption::Tls),
            ("starttls", Encryption::StartTls),
            ("none", Encryption::None),
        ];
        let encryption = fields.read(decoder, "tls", |d, k, n| d.choice(k, n, &MODES));

        let user = fields.read(decoder, "user", Decoder::expanded);
        let password = secret(decoder, &mut fields, ("password", "password_file"));
        if user.is_some() != password.is_some() {
            let message = message!(
                "{} and {} must be set together",
                term::key("user"),
                term::key("password")
            );
            decoder.error(at, message);
        }

        let before = decoder.errors.count();
        let addresses = |r: &mut Decoder<'_>, key: &str, node: &Node<'_>| {
            let text = r.expanded(key, node)?;
            let parsed = addresses::parse(&text).map_err(|_| {
                format!(
                    "{} is not a valid mail address; expected ops@example.org or \
                     Ops <ops@example.org>",
                    quote(&text)
                )
            });
            r.value(node.at, parsed)
        };
        let from = fields.read(decoder, "from", |r, k, n| addresses(r, k, n)?.into_single());
        let to = fields.take("to").and_then(|n| decoder.one_or_more("to", n));
        let to = to.into_iter().flatten();
        let to = Vec::from_iter(to.filter_map(|n| addresses(decoder, "to", &n)).flatten());
        fields.finish(decoder, &[]);

        let (Some(server), Some(from), false) = (server, from, to.is_empty()) else {
            if decoder.errors.count() == before {
                let message = message!(
                    "{} needs {}, {} and {}",
                    term::key("mail"),
                    term::key("server"),
                    term::key("from"),
                    term::key("to")
                );
                decoder.error(at, message);
            }
            return None;
        };

        let (is_smtps, server) = match server.split_once("://") {
            Some((scheme, rest)) => (scheme == "smtps", rest.trim_end_matches('/')),
            None => (false, &*server),
        };
        let split = server.rsplit_once(':');
        let split = split.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = split.unwrap_or((server, if is_smtps { 465 } else { 587 }));
        let default = if is_smtps || port == 465 {
            Encryption::Tls
        } else {
            Encryption::StartTls
        };

        if encryption == Some(Encryption::None) && route.tls.is_some() {
            parser.warn(unused_tls());
        }
        // Connection errors name the host.
        if parser.source != Source::File && host.contains(['@', '/']) {
            let message = message!(
                "{} must be HOST or HOST:PORT; put credentials in {} and {}",
                term::key("server"),
                term::key("user"),
                term::key("password")
            );
            parser.decoder.error(at, message);
        }

        parser.hosts.push(host.to_owned());
        parser
            .sink
            .servers
            .push(format!("{host}:{port}").as_str().into());
        Some(Self {
            host: host.to_owned(),
            port,
            encryption: encryption.unwrap_or(default),
            login: user.zip(password),
            from,
            to,
            timeout: parser.sink.deadline,
            tls: route.tls,
        })
    }

    /// Sends a message to the recipients that do not have it yet.
    async fn send(&self, delivery: Delivery<'_>) -> Answer {
        let message = delivery.message;
        let client = delivery.client;
        let content = delivery.content(FORMAT);

        // Subscribers must not learn of each other, and Mailman holds a mail that does not name its list.
        let together = if delivery.bulletin.is_some() {
            1
        } else {
            self.to.len()
        };
        let mut mails = Vec::new();
        for to in self.to.chunks(together) {
            match self.compose(&delivery, &content, to) {
                Ok(mail) => mails.push((to, mail.formatted())),
                Err(error) => return Answer::Rejected(error.to_string().into()),
            }
        }

        let began = Instant::now();
        let mut connection = match self.open(client).await {
            Ok(connection) => connection,
            Err(answer) => return answer,
        };

        client.begin_sending();
        let answer = self.send_all(&mut connection, message, &mails, began).await;
        // A slow response to QUIT must not turn a delivery into a timeout.
        tokio::spawn(tokio::time::timeout(self.timeout, async move {
            connection.abort().await
        }));
        answer
    }
}

impl Mail {
    fn compose(
        &self,
        delivery: &Delivery<'_>,
        content: &Content<'_>,
        to: &[Mailbox],
    ) -> Result<lettre::Message, lettre::error::Error> {
        let items = content.items;
        let now = content.now;

        let domain = names::id_domain(self.from.email.domain());
        let key = items.first().map_or(0, |item| item.group);
        let id = match delivery.bulletin {
            Some(bulletin) => format!("<{:x}.status@{domain}>", bulletin.id),
            None => format!("<{key:x}.{}.{}@{domain}>", now.0, delivery.message.id),
        };

        let mail = lettre::Message::builder()
            .from(addresses::placeholder())
            .to(addresses::placeholder())
            .message_id(Some(id))
            .header(MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN)
            // Mail clients would decode `=?…?=` in a target's name (RFC 2047).
            .subject(content.title.replace("=?", "= ?"));

        // Both suppress out-of-office replies. Sympa discards a mail that has the header of RFC 3834.
        let (name, value) = match delivery.bulletin {
            Some(_) => ("X-Auto-Response-Suppress", "OOF, AutoReply"),
            None => ("Auto-Submitted", "auto-generated"),
        };
        let mail = mail.raw_header(HeaderValue::new(
            HeaderName::new_from_ascii_str(name),
            value.to_owned(),
        ));
        let mut mail = mail.body(format!("{}\n", content.body))?;

        let headers = mail.headers_mut();
        headers.set(header::From::from(Mailboxes::from(self.from.clone())));
        headers.set(header::To::from(Mailboxes::from_iter(to.iter().cloned())));
        Ok(mail)
    }

    /// Connects, encrypts and logs in.
    async fn open(&self, client: &HttpClient) -> Result<AsyncSmtpConnection, Answer> {
        client.check_files(self.tls.as_ref()).map_err(refused)?;
        let stream = client.connect_to(&self.host, self.port).await;
        let stream = stream.map_err(refused)?;
        let name = self.client_name(&stream);
        let transport = match self.encryption {
            Encryption::None => Transport::new(Box::new(stream)),
            Encryption::Tls => Transport::new(self.encrypt(stream).await?),
            Encryption::StartTls => {
                Transport::upgraded(self.encrypt(self.request_tls(stream, &name).await?).await?)
            }
        };
        let mut connection = self.greet(transport, &name).await?;
        if let Some((user, password)) = &self.login {
            let credentials = Credentials::new(user.clone(), password.expose().to_owned());
            let login = connection.auth(DEFAULT_MECHANISMS, &credentials).await;
            login.map_err(|error| self.failure(&error))?;
        }
        Ok(connection)
    }

    async fn greet(
        &self,
        transport: Transport,
        name: &ClientId,
    ) -> Result<AsyncSmtpConnection, Answer> {
        let connection = AsyncSmtpConnection::connect_with_transport(Box::new(transport), name);
        connection.await.map_err(|error| self.failure(&error))
    }

    /// Sends STARTTLS, and returns the connection once the server has agreed.
    async fn request_tls(&self, stream: TcpStream, name: &ClientId) -> Result<TcpStream, Answer> {
        // The library does not return its connection, so it gets a second handle. Dropping its
        // buffer also discards any plain text that follows the response (RFC 3207, section 4.2).
        let stream = stream.into_std().map_err(refused)?;
        let copy = stream.try_clone().and_then(TcpStream::from_std);
        let mut plain = self
            .greet(Transport::new(Box::new(copy.map_err(refused)?)), name)
            .await?;
        if !plain.server_info().supports_feature(Extension::StartTls) {
            let finding = "STARTTLS is not supported on this server";
            let advice = TlsAdvice::DisableEncryption.text();
            return Err(refused(Detail::join_advice(finding, advice)));
        }
        let response = plain.command(commands::Starttls).await;
        response.map_err(|error| self.failure(&error))?;
        drop(plain);
        TcpStream::from_std(stream).map_err(refused)
    }

    async fn encrypt(&self, stream: TcpStream) -> Result<Box<dyn Stream>, Answer> {
        let handshake = start_tls(Box::new(stream), &self.host, self.tls.as_ref(), Alpn::None);
        handshake.await.map_err(refused)
    }

    /// Sends each mail to those of its recipients that do not have the message yet.
    async fn send_all(
        &self,
        connection: &mut AsyncSmtpConnection,
        message: &Message,
        mails: &[(&[Mailbox], Vec<u8>)],
        began: Instant,
    ) -> Answer {
        let mut progress = Progress {
            reached: message.reached.clone(),
            ..Progress::default()
        };

        for (to, mail) in mails {
            let earlier = progress.reached.clone();
            let has_sent = earlier.len() > message.reached.len();
            if to.iter().all(|it| earlier.contains(&recipient(it))) {
                continue;
            }
            // The caller's timeout would forget who has the mail.
            if has_sent && began.elapsed() > self.timeout / 2 {
                let why = "the server is slow; the other recipients follow in the next attempt";
                return Answer::Partial(earlier, why.into());
            }

            let Err(answer) = self
                .transact(connection, message, to, mail, &mut progress)
                .await
            else {
                continue;
            };
            // The recipients of the earlier mails must not get them again.
            match answer {
                Answer::Rejected(why) if mails.len() > 1 => {
                    progress.reached = earlier;
                    progress.failures.push(format!("{}: {why}", to[0].email));
                }
                _ if !has_sent => return answer,
                Answer::Lost(why) => return Answer::Doubtful(earlier, why),
                Answer::Refused(why) | Answer::Later(_, why) => {
                    return Answer::Partial(earlier, why);
                }
                other => return other,
            }
        }
        progress.answer(message.act)
    }

    /// Runs one transaction. An error is the result for all its recipients.
    async fn transact(
        &self,
        connection: &mut AsyncSmtpConnection,
        message: &Message,
        to: &[Mailbox],
        mail: &[u8],
        progress: &mut Progress,
    ) -> Result<(), Answer> {
        let failure = |error| self.failure(&error);
        // Only an address can be outside ASCII: the subject and the body are encoded.
        let is_utf8 = !mail.is_ascii()
            && connection
                .server_info()
                .supports_feature(Extension::SmtpUtfEight);
        let options = Vec::from_iter(is_utf8.then_some(MailParameter::SmtpUtfEight));
        let from = commands::Mail::new(Some(self.from.email.clone()), options);
        connection.command(from).await.map_err(failure)?;

        let before = progress.reached.len();
        for mailbox in to {
            let email = &mailbox.email;
            if progress.reached.contains(&recipient(mailbox)) {
                continue;
            }
            let Err(error) = connection
                .command(commands::Rcpt::new(email.clone(), Vec::new()))
                .await
            else {
                progress.reached.push(recipient(mailbox));
                continue;
            };
            let Some(code) = error.status() else {
                return Err(failure(error));
            };
            // Clients should treat 552 as 452 here (RFC 5321, 4.5.3.1.10).
            progress.retries |= error.is_transient() || u16::from(code) == 552;
            let why = self.describe(&error);
            tracing::error!(event = "mail_recipient_refused", sink = &*message.sink, to = %email, why, "the mail server refused a recipient");
            progress.failures.push(format!("{email}: {why}"));
        }

        if progress.reached.len() == before {
            // If this fails, so does the next transaction.
            if to.len() < self.to.len() {
                let _ = connection.command(commands::Rset).await;
            }
            return Ok(());
        }

        connection.command(commands::Data).await.map_err(failure)?;
        connection.message(mail).await.map(drop).map_err(|error| {
            let why = self.describe(&error).into();
            match error.status() {
                None => Answer::Lost(why),
                Some(_) if error.is_permanent() => Answer::Rejected(why),
                Some(_) => Answer::Refused(why),
            }
        })
    }

    fn failure(&self, error: &Error) -> Answer {
        let why = self.describe(error).into();
        if error.is_transient() {
            Answer::Later(RETRY_AFTER, why)
        } else {
            Answer::Refused(why)
        }
    }

    /// Formats an error without the credentials, which a server may echo.
    fn describe(&self, error: &Error) -> String {
        if error.status().is_none() && !error.is_response() {
            return error_chain(error);
        }
        let mut secrets = Redactor::default();
        if let Some((user, password)) = &self.login {
            secrets.add(password.expose());
            secrets.add(&format!("\0{user}\0{}", password.expose()));
        }
        secrets.excerpt(&error_chain(error))
    }

    fn client_name(&self, stream: &TcpStream) -> ClientId {
        let system = rustix::system::uname();
        let host_name = system.nodename().to_string_lossy();
        let address = stream.local_addr().ok().map(|address| address.ip());
        names::client(&host_name, self.from.email.domain(), address)
    }
}

/// The results of the recipients so far.
#[derive(Default)]
struct Progress {
    reached: Vec<u64>,
    failures: Vec<String>,
    /// Whether a failure is temporary.
    retries: bool,
}

impl Progress {
    fn answer(self, act: Act) -> Answer {
        let why = shortened(&self.failures.join("; "), 500);
        match (self.reached.is_empty(), self.retries) {
            (true, true) => Answer::Later(RETRY_AFTER, why.into()),
            (true, false) => Answer::Refused(why.into()),
            // A permanently refused recipient is reported and retried while the problem lasts.
            (false, retries) if retries || act != Act::Ends && !self.failures.is_empty() => {
                let why = format!("{why}; the other recipients received the mail");
                Answer::Partial(self.reached, why.into())
            }
            (false, _) => Answer::Delivered,
        }
    }
}

/// Identifies a recipient in [`Message::reached`].
fn recipient(mailbox: &Mailbox) -> u64 {
    hash64(mailbox.email.to_string().as_bytes())
}

fn refused(why: impl std::fmt::Display) -> Answer {
    Answer::Refused(why.to_string().into())
}

fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(&format!(": {more}"));
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::{BufRead as _, BufReader, Read, Write};
    use std::sync::mpsc::{Receiver, channel};

    use base::Wall;
    use testkit::fixtures::{self, Identity, TempFile, closed_port};

    use super::*;
    use crate::message::samples::test_message;
    use crate::tests::{deliver, send};

    /// An SMTP session that refuses `bad@`, defers `full@` and rejects the body for `spam@`. Returns the lines
    /// that it received.
    /// With `disconnects`, it closes the connection after the body.
    fn session(stream: impl Read + Write, greeting: &str, disconnects: bool) -> String {
        let mut stream = BufReader::new(stream);
        let mut transcript = String::new();
        let mut reply = greeting.to_owned();
        let mut is_text = false;
        let mut is_spam = false;
        loop {
            let mut line = String::new();
            let sent = stream.get_mut().write_all(reply.as_bytes());
            let Ok(1..) = sent.and_then(|()| stream.read_line(&mut line)) else {
                return transcript;
            };
            let line = line.strip_suffix("\r\n").expect("lines end with CRLF");
            transcript += &format!("{line}\n");
            is_text = line == "DATA" || is_text && line != ".";
            is_spam = line.starts_with("RCPT TO:<spam@") || is_spam && !line.starts_with("MAIL");
            reply = match line {
                "DATA" => "354 go\r\n",
                _ if is_text => "",
                "." if disconnects => return transcript,
                "." if is_spam => "550 spam\r\n",
                "QUIT" => return transcript,
                _ if line.starts_with("RCPT TO:<bad@") => "550 no such user\r\n",
                _ if line.starts_with("RCPT TO:<full@") => "452 mailbox full\r\n",
                _ if line.starts_with("EHLO") => "250-mail\r\n250-AUTH PLAIN\r\n250 ok\r\n",
                _ if line.starts_with("AUTH") => "535 wrong: LINE (hunter2)\r\n",
                _ => "250 ok\r\n",
            }
            .replace("LINE", line);
        }
    }

    /// Starts a server, and returns its port and the transcript of each session.
    pub(crate) fn serve(disconnects: bool) -> (u16, Receiver<String>) {
        let (sender, transcripts) = channel();
        let address = fixtures::serve(move |stream| {
            let _ = sender.send(session(stream, "220 mail\r\n", disconnects));
        });
        (address.port(), transcripts)
    }

    pub(crate) fn mail(port: u16, keys: &str) -> String {
        format!("mail: {{ server: '127.0.0.1:{port}', tls: none, from: ops@shop.example, {keys} }}")
    }

    /// Starts a server with a self-signed CA certificate, as `openssl req -x509` makes. Returns the
    /// keys that reach it, its certificate, and the lines that arrive encrypted.
    fn serve_tls(mode: &'static str) -> (String, TempFile, Receiver<String>) {
        let identity = Identity::self_signed_authority("mail", &["shop.test", "127.0.0.1"]);
        let (sender, transcripts) = channel();
        let address = fixtures::serve_tls(identity.config(), move |stream| {
            if mode == "starttls" {
                let mut plain = &stream.sock;
                let mut lines = BufReader::new(plain).lines();
                for reply in ["220 mail\r\n", "250-mail\r\n250 STARTTLS\r\n"] {
                    plain.write_all(reply.as_bytes()).unwrap();
                    lines.next();
                }
                plain.write_all(b"220 go\r\n554 injected\r\n").unwrap();
            }
            let greeting = if mode == "tls" { "220 mail\r\n" } else { "" };
            let _ = sender.send(session(stream, greeting, false));
        });
        let keys = mail(address.port(), "to: b@shop.example").replace("none", mode);
        (keys, TempFile::new(identity.pem), transcripts)
    }

    #[test]
    fn a_self_signed_certificate_is_trusted_only_through_ca_file() {
        for mode in ["tls", "starttls"] {
            let (keys, file, server) = serve_tls(mode);
            let keys = format!("{keys}, tls: {{ ca_file: '{file}' }}");
            assert_eq!(send(&keys), Answer::Delivered, "{mode}");
            let lines = server.recv().unwrap();
            assert!(lines.starts_with("EHLO ") && lines.contains("\nDATA\n"));

            let (keys, _, server) = serve_tls(mode);
            let answer = send(&keys);
            assert!(
                matches!(&answer, Answer::Refused(why) if why.contains("ca_file")),
                "{answer:?}"
            );
            assert_eq!(server.recv().unwrap(), "");
        }
    }

    #[test]
    fn a_server_without_starttls_receives_no_mail() {
        let (port, server) = serve(false);
        let answer = send(&mail(port, "to: boss@shop.example").replace("none", "starttls"));
        assert!(
            matches!(&answer, Answer::Refused(why) if why.contains("`tls: none`")),
            "{answer:?}"
        );
        assert!(!server.recv().unwrap().contains("MAIL FROM"));
    }

    #[test]
    fn only_the_failing_recipient_is_retried() {
        let (port, server) = serve(false);
        let mail = mail(port, "to: [full@shop.example, boss@shop.example]");
        let mut message = test_message("s", Wall(0));
        message.id = 1;
        for _ in 0..2 {
            let Answer::Partial(reached, why) = deliver(&mail, &message) else {
                panic!("one recipient is missing")
            };
            assert!(reached.len() == 1 && why.contains("mailbox full"), "{why}");
            message.reached = reached;
        }
        let transcript: String = server.iter().take(2).collect();
        let counts =
            ["TO:<full@", "TO:<boss@", "\nDATA\n"].map(|line| transcript.matches(line).count());
        assert_eq!(counts, [2, 1, 1], "{transcript}");
    }

    #[test]
    fn a_refused_recipient_is_reported_until_the_recovery() {
        let (port, _) = serve(false);
        let mail = mail(port, "to: [bad@shop.example, boss@shop.example]");
        let mut message = test_message("s", Wall(0));
        message.id = 1;
        assert!(matches!(deliver(&mail, &message), Answer::Partial(..)));
        message.act = Act::Ends;
        assert_eq!(deliver(&mail, &message), Answer::Delivered);
    }

    #[test]
    fn a_subject_template_adds_no_header() {
        let (port, server) = serve(false);
        let templates = r#"{ title: "A\nCc: x\r\n{{ items[0].name }}", body: "<{{ count }}>" }"#;
        let keys = format!("{}, message: {templates}", mail(port, "to: b@shop.example"));
        let message = crate::tests::named("b\r\nBcc: y =?a");
        assert_eq!(deliver(&keys, &message), Answer::Delivered);
        let transcript = server.recv().unwrap();
        let has_subject = transcript.contains("\nSubject: A Cc: x  b  Bcc: y = ?a\n");
        assert!(
            has_subject && transcript.contains("\n\n<1>\n"),
            "{transcript}"
        );
    }

    #[test]
    fn an_echoed_password_is_hidden() {
        let keys = "to: boss@shop.example, user: ops, password: hunter2";
        let answer = send(&mail(serve(false).0, keys));
        assert!(
            matches!(&answer, Answer::Refused(why) if why.ends_with("PLAIN *** (***)")),
            "{answer:?}"
        );
    }

    #[test]
    fn a_refused_recipient_does_not_block_the_others() {
        let (port, server) = serve(false);
        let answer = send(&mail(port, "to: [boss@shop.example, bad@shop.example]"));
        assert!(
            matches!(&answer, Answer::Partial(_, why) if why.contains("bad@shop.example: ") && why.ends_with("received the mail")),
            "{answer:?}"
        );
        let transcript = server.recv().unwrap();
        for header in ["Message-ID: <", "MIME-Version: 1.0", "To: "] {
            assert!(transcript.contains(header), "{header}\n{transcript}");
        }
        assert!(!transcript.contains("EHLO [127"), "{transcript}");
    }

    #[test]
    fn a_domain_may_have_an_underscore() {
        let (port, server) = serve(false);
        let sink = mail(port, "to: 'On_call <x0z_1@my_relay>, boss@shop.example'");
        let sink = sink.replace("ops@shop.example", "ops@mon_01.example");
        assert_eq!(send(&sink), Answer::Delivered);

        let transcript = server.recv().unwrap();
        for line in [
            "MAIL FROM:<ops@mon_01.example>",
            "RCPT TO:<x0z_1@my_relay>",
            "From: ops@mon_01.example",
            "To: On_call <x0z_1@my_relay>, boss@shop.example",
        ] {
            assert!(transcript.contains(line), "{line}: {transcript}");
        }
    }

    #[test]
    fn a_sender_at_localhost_names_neither_the_client_nor_the_mail() {
        let (port, server) = serve(false);
        let sink =
            mail(port, "to: boss@shop.example").replace("ops@shop.example", "root@localhost");
        send(&sink);

        let transcript = server.recv().unwrap();
        for start in ["EHLO ", "Message-ID: "] {
            let line = transcript.lines().find(|line| line.starts_with(start));
            assert!(!line.unwrap().contains("localhost"), "{transcript}");
        }
    }

    #[test]
    fn a_list_that_rejects_a_bulletin_does_not_block_the_others() {
        let (port, server) = serve(false);
        let to = "to: [a@shop.example, spam@shop.example, bad@shop.example, z@shop.example]";
        assert_eq!(
            send(&format!("{}, alerts: false", mail(port, to))),
            Answer::Delivered
        );
        let transcript = server.recv().unwrap();
        let recipients = transcript
            .lines()
            .filter_map(|line| line.strip_prefix("To: "));
        let expected = ["a@shop.example", "spam@shop.example", "z@shop.example"];
        assert_eq!(Vec::from_iter(recipients), expected);
    }

    #[test]
    fn a_disconnect_after_the_body_may_be_a_delivery() {
        let (port, server) = serve(true);
        let answer = send(&mail(port, "to: boss@shop.example"));
        assert!(matches!(answer, Answer::Lost(_)), "{answer:?}");
        server.recv().unwrap();
        let answer = send(&mail(closed_port().port(), "to: boss@shop.example"));
        assert!(matches!(answer, Answer::Refused(_)), "{answer:?}");
    }
}
