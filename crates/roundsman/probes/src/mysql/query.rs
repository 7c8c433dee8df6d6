//! Sends statements and reads their results in the text protocol.

use std::time::Duration;

use model::Reason;
use mysql_common::constants::{Command, StatusFlags};
use mysql_common::io::ParseBuf;
use net::ProbeError;

use super::connection::{Connection, EOF, ERROR, OK, malformed, server_error};
use crate::sql::Rows;

/// In place of a result, this requests a file of the client. In a row, it is NULL.
const LOCAL_INFILE: u8 = 0xfb;
const NULL: u8 = 0xfb;

/// Makes the server end a statement after `timeout`, because it may not notice a closed connection.
///
/// `KILL QUERY` is not used: behind a load balancer, it could hit another server's session.
pub(super) async fn limit_time(
    connection: &mut Connection,
    is_mariadb: bool,
    timeout: Duration,
) -> Result<(), ProbeError> {
    let statement = if is_mariadb {
        format!("SET max_statement_time = {:.3}", timeout.as_secs_f64())
    } else {
        format!("SET max_execution_time = {}", timeout.as_millis())
    };
    match execute(connection, &statement).await {
        // Old and compatible servers lack the variable.
        Err(error) if error.reason() != Some(Reason::QueryFailed) => Err(error),
        _ => Ok(()),
    }
}

/// Returns the rows of the last statement that has a result.
pub(super) async fn execute(connection: &mut Connection, query: &str) -> Result<Rows, ProbeError> {
    connection.command(Command::COM_QUERY, query).await?;
    let mut rows = Rows::default();

    loop {
        let mut packet = read(connection).await?;
        match packet.first() {
            Some(&OK) => {}
            Some(&LOCAL_INFILE) => {
                // An empty packet ends the file.
                connection.write(&[]).await?;
                let detail = "the server requested a local file; LOAD DATA LOCAL is not supported";
                return Err(ProbeError::new(Reason::QueryFailed, detail));
            }
            _ => {
                // The definitions of the columns.
                while !is_end(&read(connection).await?) {}
                rows = Rows::default();
                packet = read_rows(connection, &mut rows).await?;
            }
        }

        let status = status(&packet).ok_or_else(|| malformed(&packet))?;
        if !status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS) {
            return Ok(rows);
        }
    }
}

/// Returns the packet that ends the rows.
async fn read_rows(connection: &mut Connection, rows: &mut Rows) -> Result<Vec<u8>, ProbeError> {
    loop {
        let packet = read(connection).await?;
        if is_end(&packet) {
            return Ok(packet);
        }
        if packet.first() == Some(&NULL) {
            rows.push(None);
            continue;
        }
        let value = ParseBuf(&packet).checked_eat_lenenc_str();
        let value = value.ok_or_else(|| malformed(&packet))?;
        rows.push(Some(&String::from_utf8_lossy(value)));
    }
}

async fn read(connection: &mut Connection) -> Result<Vec<u8>, ProbeError> {
    let packet = connection.read().await?;
    match packet.first() {
        Some(&ERROR) => Err(server_error(&packet, Reason::QueryFailed)),
        _ => Ok(packet),
    }
}

/// A row could start with the same byte only if it exceeded the limit of a response.
fn is_end(packet: &[u8]) -> bool {
    packet.first() == Some(&EOF)
}

/// The server's status in an OK or EOF packet.
fn status(packet: &[u8]) -> Option<StatusFlags> {
    let mut fields = ParseBuf(packet);
    if fields.checked_eat_u8()? == OK {
        let _affected_rows = fields.checked_eat_lenenc_int()?;
        let _last_id = fields.checked_eat_lenenc_int()?;
    } else {
        let _warnings = fields.checked_eat_u16_le()?;
    }
    fields
        .checked_eat_u16_le()
        .map(StatusFlags::from_bits_truncate)
}
