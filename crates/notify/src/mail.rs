//! Mail over SMTP: plain text, one transaction for all recipients.
//!
//! The server accepts or refuses each recipient separately (RFC 5321, 3.3).

use base::{Duration, hash64};
use config_reader::secret::Secret;
use health::alerting::{Act, Answer, Message};
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0};
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{
    AsyncSmtpConnection, Certificate, CertificateStore, Identity, TlsParameters, TlsVersion,
};
use lettre::transport::smtp::extension::{ClientId, Extension, MailParameter};
use lettre::transport::smtp::{Error, commands};
use net::tls::read_pem;

use crate::layout::{shortened, text};
use crate::redact::Redactor;
use crate::words::{Origin, link, title};

/// Where mail goes, and over what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) encryption: Encryption,
    pub(crate) login: Option<(String, Secret)>,
    pub(crate) from: Mailbox,
    pub(crate) to: Vec<Mailbox>,
    pub(crate) timeout: Duration,
    /// Who is believed to be the server; whom the machine trusts without it.
    pub(crate) trust: Option<net::tls::options::Tls>,
}

/// How the way to the mail server is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encryption {
    /// From the first byte on, as on port 465.
    Tls,
    /// From the server's word on, as on port 587; without it nothing is sent.
    StartTls,
    /// Not at all.
    None,
}

/// The delay after a temporary error, such as greylisting, that affects all recipients.
const RETRY_AFTER: Duration = Duration::from_mins(1);

impl Mail {
    /// Sends a message to the recipients that do not have it yet.
    pub(crate) async fn send(&self, message: &Message, origin: &Origin) -> Answer {
        let mail = match self.compose(message, origin) {
            Ok(mail) => mail.formatted(),
            Err(error) => return Answer::Rejected(error.to_string().into()),
        };
        let tls = (self.encryption != Encryption::None).then(|| self.parameters());
        let opened = match tls.transpose() {
            Ok(tls) => self.open(tls).await,
            Err(why) => return Answer::Refused(why.into()),
        };
        let mut connection = match opened {
            Ok(connection) => connection,
            Err(error) => return self.unsent(&error),
        };
        let answer = self.transact(&mut connection, message, &mail).await;
        // A slow response to QUIT must not turn a delivery into a timeout.
        tokio::spawn(tokio::time::timeout(self.timeout, async move {
            connection.abort().await
        }));
        answer.unwrap_or_else(|error| self.unsent(&error))
    }

    fn compose(
        &self,
        message: &Message,
        origin: &Origin,
    ) -> Result<lettre::Message, lettre::error::Error> {
        let (items, now) = (&message.items, origin.now);
        let domain = self.from.email.domain();
        let key = items.first().map_or(0, |item| item.group);
        let mail = lettre::Message::builder()
            .from(self.from.clone())
            .message_id(Some(format!("<{key:x}.{}.{}@{domain}>", now.0, message.id)))
            .header(MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN)
            // Mail clients would decode `=?…?=` in a target's name (RFC 2047).
            .subject(title(items, now).replace("=?", "= ?"))
            // Suppresses out-of-office replies (RFC 3834).
            .raw_header(HeaderValue::new(
                HeaderName::new_from_ascii_str("Auto-Submitted"),
                "auto-generated".to_owned(),
            ));
        let mail = self.to.iter().fold(mail, |mail, to| mail.to(to.clone()));
        mail.body(format!("{}\n\n{}\n", text(items, now), link(items, origin)))
    }

    /// Connects, encrypts and logs in.
    async fn open(&self, mut tls: Option<TlsParameters>) -> Result<AsyncSmtpConnection, Error> {
        let name = ClientId::Domain(self.own_name());
        let server = (self.host.trim_matches(['[', ']']), self.port);
        let implicit = tls.take_if(|_| self.encryption == Encryption::Tls);
        let mut connection =
            AsyncSmtpConnection::connect_tokio1(server, Some(self.timeout), &name, implicit, None)
                .await?;
        if let Some(tls) = tls {
            connection.starttls(tls, &name).await?;
        }
        if let Some((user, password)) = &self.login {
            let credentials = Credentials::new(user.clone(), password.expose().to_owned());
            connection.auth(DEFAULT_MECHANISMS, &credentials).await?;
        }
        Ok(connection)
    }

    /// One transaction. After an error, no text was sent.
    async fn transact(
        &self,
        connection: &mut AsyncSmtpConnection,
        message: &Message,
        mail: &[u8],
    ) -> Result<Answer, Error> {
        // Only an address can be outside ASCII: the subject and the body are encoded.
        let is_utf8 = !mail.is_ascii()
            && connection
                .server_info()
                .supports_feature(Extension::SmtpUtfEight);
        let options = Vec::from_iter(is_utf8.then_some(MailParameter::SmtpUtfEight));
        connection
            .command(commands::Mail::new(Some(self.from.email.clone()), options))
            .await?;
        let (mut reached, mut failures, mut retries) = (message.reached.clone(), Vec::new(), false);
        for Mailbox { email, .. } in &self.to {
            let recipient = hash64(email.to_string().as_bytes());
            if reached.contains(&recipient) {
                continue;
            }
            let Err(error) = connection
                .command(commands::Rcpt::new(email.clone(), Vec::new()))
                .await
            else {
                reached.push(recipient);
                continue;
            };
            let Some(code) = error.status() else {
                return Err(error);
            };
            // Clients should treat 552 as 452 here (RFC 5321, 4.5.3.1.10).
            retries |= error.is_transient() || u16::from(code) == 552;
            let why = self.describe(&error);
            tracing::error!(sink = &*message.sink, to = %email, why, "the mail server refused a recipient");
            failures.push(format!("{email}: {why}"));
        }
        if reached.len() > message.reached.len() {
            connection.command(commands::Data).await?;
            if let Err(error) = connection.message(mail).await {
                let why = self.describe(&error).into();
                return Ok(match error.status() {
                    None => Answer::Lost(why),
                    Some(_) if error.is_permanent() => Answer::Rejected(why),
                    Some(_) => Answer::Refused(why),
                });
            }
        }
        let why = shortened(&failures.join("; "), 500);
        Ok(match reached.is_empty() {
            true if retries => Answer::Later(RETRY_AFTER, why.into()),
            true => Answer::Refused(why.into()),
            // A permanently refused recipient is reported and retried while the problem lasts.
            false if retries || message.act != Act::Ends && !failures.is_empty() => {
                Answer::Partial(reached, format!("{why}; the others got it").into())
            }
            false => Answer::Heard,
        })
    }

    fn unsent(&self, error: &Error) -> Answer {
        let why = self.describe(error).into();
        match error.is_transient() {
            true => Answer::Later(RETRY_AFTER, why),
            false => Answer::Refused(why),
        }
    }

    /// An error without the credentials, which a server may echo as they were sent.
    fn describe(&self, error: &Error) -> String {
        if error.status().is_none() && !error.is_response() {
            return whole(error);
        }
        let mut secrets = Redactor::default();
        if let Some((user, password)) = &self.login {
            secrets.add(password.expose());
            secrets.add(&format!("\0{user}\0{}", password.expose()));
        }
        secrets.excerpt(&whole(error))
    }

    fn parameters(&self) -> Result<TlsParameters, String> {
        let Some(trust) = &self.trust else {
            let usual = TlsParameters::new(self.host.clone());
            return usual.map_err(|error| error.to_string());
        };
        let said = |error: Error| whole(&error);
        let name = trust.server_name.as_deref().unwrap_or(&self.host);
        let mut builder = TlsParameters::builder(name.to_owned())
            .dangerous_accept_invalid_certs(!trust.verify)
            .dangerous_accept_invalid_hostnames(!trust.verify);
        if let Some(path) = &trust.ca_file {
            let authority = Certificate::from_pem(&read_pem(path)?).map_err(said)?;
            builder = builder
                .certificate_store(CertificateStore::None)
                .add_root_certificate(authority);
        }
        if let Some(client) = &trust.client {
            let (chain, key) = (read_pem(&client.0)?, read_pem(&client.1)?);
            builder = builder.identify_with(Identity::from_pem(&chain, &key).map_err(said)?);
        }
        if trust.min_version == Some(net::tls::options::TlsVersion::V1_3) {
            builder = builder.set_min_tls_version(TlsVersion::Tlsv13);
        }
        builder.build().map_err(said)
    }

    /// How this machine greets: by its whole name if it knows one, for some servers mind others.
    fn own_name(&self) -> String {
        let name = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        match name.contains('.') {
            true => name,
            false => self.from.email.domain().to_owned(),
        }
    }
}

/// An error with its causes.
fn whole(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(&format!(": {more}"));
        }
        cause = error.source();
    }
    let way_out = match () {
        () if text.contains("STARTTLS is not supported") => {
            "; if the connection needs no encryption, set `tls: none` in 'mail'"
        }
        () if text.contains("UnknownIssuer") => {
            "; the certificate's issuer is not trusted: set the sink's 'tls: { ca_file: … }'"
        }
        () => "",
    };
    text.replace("Connection error: Connection error: ", "Connection error: ") + way_out
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::thread::{JoinHandle, spawn};

    use base::Wall;

    use super::*;
    use crate::Channel;
    use crate::samples::sample;
    use crate::tests::deliver_to;

    /// Takes mails for everybody but `bad@`, and hangs up after a text if it `breaks`; what it heard.
    fn serve(breaks: bool, connections: usize) -> (u16, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let talk = move |stream: TcpStream, heard: &mut String| {
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            let say = |text: &str| drop((&stream).write_all(text.as_bytes()));
            say("220 mail\r\n");
            let mut is_text = false;
            while let Some(Ok(line)) = lines.next() {
                heard.push_str(&line);
                heard.push('\n');
                match &*line {
                    "." if breaks => return,
                    "." => is_text = false,
                    _ if is_text => continue,
                    "DATA" => {
                        is_text = true;
                        say("354 go\r\n");
                        continue;
                    }
                    "QUIT" => return,
                    _ if line.starts_with("RCPT") && line.contains("bad@") => {
                        say("550 nobody\r\n");
                        continue;
                    }
                    _ if line.starts_with("RCPT") && line.contains("full@") => {
                        say("452 mailbox full\r\n");
                        continue;
                    }
                    _ if line.starts_with("EHLO") => say("250-mail\r\n250-AUTH PLAIN\r\n"),
                    _ if line.starts_with("AUTH") => {
                        say(&format!("535 wrong: {line} (hunter2)\r\n"));
                        continue;
                    }
                    _ => {}
                }
                say("250 ok\r\n");
            }
        };
        let server = spawn(move || {
            let mut heard = String::new();
            for stream in listener.incoming().take(connections) {
                talk(stream.unwrap(), &mut heard);
            }
            heard
        });
        (port, server)
    }

    fn mail(port: u16, to: &[&str]) -> Mail {
        Mail {
            host: "127.0.0.1".to_owned(),
            port,
            encryption: Encryption::None,
            login: None,
            from: "ops@shop.example".parse().unwrap(),
            to: to.iter().map(|to| to.parse().unwrap()).collect(),
            timeout: Duration::from_secs(5),
            trust: None,
        }
    }

    fn send(mail: Mail, message: &Message) -> Answer {
        deliver_to(&Channel::Mail(Box::new(mail)), message)
    }

    fn sent(port: u16, to: &[&str]) -> Answer {
        send(mail(port, to), &sample("s", Wall(0)))
    }

    #[test]
    fn only_the_failing_recipient_is_retried() {
        let (port, server) = serve(false, 2);
        let mail = mail(port, &["full@shop.example", "boss@shop.example"]);
        let mut message = Message {
            id: 1,
            ..sample("s", Wall(0))
        };
        for _ in 0..2 {
            let Answer::Partial(reached, why) = send(mail.clone(), &message) else {
                panic!("one recipient is missing")
            };
            assert!(reached.len() == 1 && why.contains("mailbox full"), "{why}");
            message.reached = reached;
        }
        let heard = server.join().unwrap();
        let counts = ["TO:<full@", "TO:<boss@", "\nDATA\n"].map(|line| heard.matches(line).count());
        assert_eq!(counts, [2, 1, 1], "{heard}");
    }

    #[test]
    fn a_refused_recipient_is_reported_until_the_recovery() {
        let mail = mail(
            serve(false, 2).0,
            &["bad@shop.example", "boss@shop.example"],
        );
        let mut message = Message {
            id: 1,
            ..sample("s", Wall(0))
        };
        assert!(matches!(send(mail.clone(), &message), Answer::Partial(..)));
        message.act = Act::Ends;
        assert_eq!(send(mail, &message), Answer::Heard);
    }

    #[test]
    fn an_echoed_password_is_hidden() {
        let mut mail = mail(serve(false, 1).0, &["boss@shop.example"]);
        mail.login = Some(("ops".into(), Secret::new("hunter2")));
        let answer = send(mail, &sample("s", Wall(0)));
        assert!(
            matches!(&answer, Answer::Refused(why) if why.ends_with("PLAIN *** (***)")),
            "{answer:?}"
        );
    }

    #[test]
    fn a_dead_mailbox_keeps_nothing_from_the_others() {
        let (port, server) = serve(false, 1);
        let to = ["boss@shop.example", "bad@shop.example"];
        let answer = sent(port, &to);
        assert!(
            matches!(&answer, Answer::Partial(_, why) if why.contains("bad@shop.example: ") && why.ends_with("the others got it")),
            "{answer:?}"
        );
        let heard = server.join().unwrap();
        for header in ["Message-ID: <", "MIME-Version: 1.0", "To: "] {
            assert!(heard.contains(header), "{header}\n{heard}");
        }
        assert!(!heard.contains("EHLO [127"), "{heard}");
    }

    /// Broken by taking every end of a connection for a refusal.
    #[test]
    fn who_hangs_up_after_the_text_may_have_heard() {
        let (port, server) = serve(true, 1);
        let answer = sent(port, &["boss@shop.example"]);
        assert!(matches!(answer, Answer::Lost(_)), "{answer:?}");
        server.join().unwrap();
        let nobody = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = nobody.local_addr().unwrap().port();
        drop(nobody);
        let answer = sent(port, &["boss@shop.example"]);
        assert!(matches!(answer, Answer::Refused(_)), "{answer:?}");
    }
}
