//! The server's greeting, the request for TLS and the exchanges of the authentication plugins.

use std::collections::HashMap;
use std::sync::Arc;

use config_reader::{Message, message, term};
use model::Reason;
use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin, Context, Response};
use mysql_common::collations::CollationId;
use mysql_common::constants::CapabilityFlags as Flags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{
    AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest,
};
use net::{ProbeError, Socket};

use super::connection::{
    Connection, EOF, ERROR, OK, malformed, not_mysql, serialized, server_error,
};
use super::key;
use crate::sql::RESPONSE_MAX;
use crate::tcp::run::escaped;

/// The user of a login that is meant to fail. Failures of the real user could lock its account.
const NO_USER: &str = "roundsman-no-login";
/// The server treats a much longer name as an invalid handshake.
const NAME_CHARS_MAX: usize = 128;
/// An account of MariaDB may have several plugins, each of which takes up to three packets.
const PACKETS_MAX: usize = 16;
const PROTOCOL_VERSION: u8 = 10;
/// Selects utf8mb4 in the response to the greeting.
const SERVER_VERSION: (u16, u16, u16) = (5, 5, 3);
/// The first byte of a packet for the current plugin.
const MORE_DATA: u8 = 0x01;

/// `CLIENT_LOCAL_FILES` is absent, so that a server has no right to request a file.
const CAPABILITIES: Flags = Flags::CLIENT_PROTOCOL_41
    .union(Flags::CLIENT_LONG_PASSWORD)
    .union(Flags::CLIENT_SECURE_CONNECTION)
    .union(Flags::CLIENT_TRANSACTIONS)
    .union(Flags::CLIENT_MULTI_STATEMENTS)
    .union(Flags::CLIENT_MULTI_RESULTS)
    .union(Flags::CLIENT_PLUGIN_AUTH)
    .union(Flags::CLIENT_CONNECT_ATTRS);

#[derive(Clone)]
pub(crate) struct Account {
    user: Arc<str>,
    database: Option<Arc<str>>,
}

impl Account {
    pub(super) fn new(user: &str, database: Option<&str>) -> Result<Self, Message> {
        for (key, name) in [("user", user), ("database", database.unwrap_or_default())] {
            if name.chars().count() > NAME_CHARS_MAX {
                return Err(message!(
                    "{} must have at most {NAME_CHARS_MAX} characters",
                    term::key(key)
                ));
            }
        }
        Ok(Self {
            user: user.into(),
            database: database.map(Arc::from),
        })
    }
}

/// The server's first packet.
#[derive(Clone)]
pub(super) struct Greeting(HandshakePacket<'static>);

impl Greeting {
    /// Cancelling this loses nothing.
    pub(super) async fn read(connection: &mut Connection) -> Result<Self, ProbeError> {
        let packet = connection.read().await?;
        let greeting = match packet.first() {
            Some(&ERROR) => return Err(server_error(&packet, Reason::LoginFailed)),
            Some(&PROTOCOL_VERSION) => ParseBuf(&packet).parse::<HandshakePacket<'_>>(()).ok(),
            _ => None,
        };
        let greeting = greeting.filter(|it| it.capabilities().contains(Flags::CLIENT_PROTOCOL_41));
        Ok(Self(
            greeting.ok_or_else(|| not_mysql(&packet))?.into_owned(),
        ))
    }

    pub(super) fn offers_tls(&self) -> bool {
        self.0.capabilities().contains(Flags::CLIENT_SSL)
    }

    pub(super) fn is_mariadb(&self) -> bool {
        self.0.server_version_str().contains("MariaDB")
    }

    /// MySQL reads the flags only from the request for TLS, so they must equal those of the login.
    fn capabilities(&self, account: &Account, is_tls: bool) -> Flags {
        let mut flags = CAPABILITIES & self.0.capabilities();
        flags.set(Flags::CLIENT_CONNECT_WITH_DB, account.database.is_some());
        flags.set(Flags::CLIENT_SSL, is_tls);
        flags
    }

    /// Returns the socket, on which the TLS handshake must follow.
    pub(super) async fn request_tls(
        &self,
        mut connection: Connection,
        account: &Account,
    ) -> Result<Socket, ProbeError> {
        let flags = self.capabilities(account, true);
        let collation = CollationId::UTF8MB4_GENERAL_CI as u8;
        let request = SslRequest::new(flags, RESPONSE_MAX as u32, collation);
        connection.write(&serialized(&request)).await?;
        Ok(connection.into_socket())
    }
}

/// A connection whose server waits for the user's name.
pub(super) struct Greeted {
    pub(super) connection: Connection,
    pub(super) greeting: Greeting,
}

impl Greeted {
    /// Continues after the greeting, the request for TLS and the handshake.
    pub(super) const fn secured(socket: Socket, greeting: Greeting) -> Self {
        Self {
            connection: Connection::after(socket, 2),
            greeting,
        }
    }

    /// Completes the handshake with a login that reveals nothing about `account`.
    pub(super) async fn decline(self, account: Account) {
        let nobody = Account {
            user: NO_USER.into(),
            // A request for TLS has already announced whether this field is present.
            database: account.database.map(|_| "".into()),
        };
        // The server may have an anonymous account.
        if let Ok(connection) = self.log_in(nobody, Arc::default()).await {
            connection.quit().await;
        }
    }

    pub(super) async fn log_in(
        mut self,
        account: Account,
        password: Arc<str>,
    ) -> Result<Connection, ProbeError> {
        let is_tls = self.connection.is_tls();
        // For an account with another plugin, the server requests a switch.
        let plugin = match self.greeting.0.auth_plugin() {
            Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
            _ => AuthPlugin::MysqlNativePassword,
        };

        let mut exchange = Exchange {
            password: &password,
            is_tls,
            nonce: Vec::new(),
            plugin: None,
            obstacle: None,
        };
        let proof = exchange.start(&plugin, &self.greeting.0.nonce())?;

        let flags = self.greeting.capabilities(&account, is_tls);
        let attributes = || HashMap::from([("program_name".to_owned(), "roundsman".to_owned())]);
        let response = HandshakeResponse::new(
            proof,
            SERVER_VERSION,
            Some(account.user.as_bytes()),
            account.database.as_deref().map(str::as_bytes),
            flags.contains(Flags::CLIENT_PLUGIN_AUTH).then_some(plugin),
            flags,
            flags.contains(Flags::CLIENT_CONNECT_ATTRS).then(attributes),
            RESPONSE_MAX as u32,
        );

        self.connection.write(&serialized(&response)).await?;
        match exchange.complete(&mut self.connection).await {
            Ok(()) => Ok(self.connection),
            Err(error) => Err(exchange.obstacle.unwrap_or(error)),
        }
    }
}

/// The state of an authentication.
struct Exchange<'a> {
    password: &'a str,
    is_tls: bool,
    nonce: Vec<u8>,
    /// `None` if the server has chosen an unsupported one.
    plugin: Option<AuthProc>,
    /// Why the password was withheld. It explains the rejection that follows.
    obstacle: Option<ProbeError>,
}

impl Exchange<'_> {
    async fn complete(&mut self, connection: &mut Connection) -> Result<(), ProbeError> {
        for _ in 0..PACKETS_MAX {
            let packet = connection.read().await?;
            let response = match &packet[..] {
                [OK, ..] => return Ok(()),
                [ERROR, ..] => return Err(server_error(&packet, Reason::LoginFailed)),
                [EOF] => self.start(&AuthPlugin::MysqlOldPassword, &[])?,
                [EOF, ..] => {
                    let switch = ParseBuf(&packet).parse::<AuthSwitchRequest<'_>>(());
                    let switch = switch.map_err(|_| malformed(&packet))?;
                    self.start(&switch.auth_plugin(), switch.plugin_data())?
                }
                [MORE_DATA, challenge @ ..] | challenge => self.proceed(challenge)?,
            };
            if let Some(response) = response {
                connection.write(&response).await?;
            }
        }
        let detail = format!("the login did not end after {PACKETS_MAX} packets");
        Err(ProbeError::new(Reason::Unexpected, detail))
    }

    fn start(
        &mut self,
        plugin: &AuthPlugin<'_>,
        nonce: &[u8],
    ) -> Result<Option<Vec<u8>>, ProbeError> {
        self.nonce = nonce.to_vec();
        self.plugin = match plugin {
            AuthPlugin::MysqlNativePassword
            | AuthPlugin::CachingSha2Password
            | AuthPlugin::Sha256Password
            | AuthPlugin::Ed25519 => plugin.init().ok(),
            _ => None,
        };
        if self.plugin.is_some() {
            return self.respond(nonce);
        }
        let name = escaped(&String::from_utf8_lossy(plugin.as_bytes()), 64);
        Ok(self.withhold(format!(
            "the authentication plugin '{name}' is not supported; use an account with \
             caching_sha2_password, mysql_native_password or ed25519"
        )))
    }

    fn proceed(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, ProbeError> {
        // Apart from a status of one byte, the supported plugins receive only an RSA key here.
        if self.plugin.is_none() || challenge.len() <= 1 {
            return self.respond(challenge);
        }
        match key::checked(challenge, self.password) {
            Some(key) => self.respond(&key),
            None => Ok(self.withhold(
                "the server's RSA key is invalid, or too short for the password; use TLS"
                    .to_owned(),
            )),
        }
    }

    fn respond(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, ProbeError> {
        let Some(mut plugin) = self.plugin.take() else {
            return Ok(Some(vec![0]));
        };
        let response = plugin.run(&*self, challenge);
        self.plugin = Some(plugin);
        let (Response::Next { packet } | Response::Last { packet }) =
            response.map_err(|_| malformed(challenge))?;
        Ok(packet)
    }

    /// Responds with an empty password from now on, because closing would abort the handshake.
    fn withhold(&mut self, why: String) -> Option<Vec<u8>> {
        self.plugin = None;
        self.obstacle = Some(ProbeError::new(Reason::LoginFailed, why));
        Some(vec![0])
    }
}

impl Context for &Exchange<'_> {
    fn pass(&self) -> &[u8] {
        self.password.as_bytes()
    }

    fn is_ipc_transport(&self) -> bool {
        false
    }

    fn is_tls_transport(&self) -> bool {
        self.is_tls
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}
