//! Finds the TCP address of a server whose type of monitor is not supported.

use serde_json::Value;
use url::Url;

use super::address;
use super::monitor::Monitor;

/// Returns `None` for supported types, for those that use UDP, and unless there is exactly one server.
pub(super) fn address_of(monitor: &Monitor<'_>) -> Option<String> {
    let text = |column: &str| monitor.get(column).text();
    let connection = || text("database_connection_string");
    let only = |column: &str| only_item(monitor.get(column).peek());
    match &*monitor.kind {
        "mongodb" => of_url(&connection()?, 27017),
        "oracledb" => of_url(&connection()?, 1521),
        "sqlserver" => of_sql_server(&connection()?),
        "mqtt" => {
            let url = parse(&text("hostname")?)?;
            Some(address(
                url.host_str()?,
                monitor.get("port").integer().unwrap_or(1883),
            ))
        }
        "grpc-keyword" => of_url(&text("grpc_url")?, 443),
        "real-browser" => of_url(&text("url")?, 443),
        "kafka-producer" => of_url(&only("kafka_producer_brokers")?, 9092),
        "rabbitmq" => of_url(&only("rabbitmq_nodes")?, 15672),
        _ => None,
    }
}

/// A database has a list as JSON text.
fn only_item(list: &Value) -> Option<String> {
    match list {
        Value::String(text) => only_item(&serde_json::from_str(text).ok()?),
        Value::Array(items) if items.len() == 1 => items[0].as_str().map(str::to_owned),
        _ => None,
    }
}

fn parse(text: &str) -> Option<Url> {
    let scheme = if text.contains("://") { "" } else { "tcp://" };
    let url = Url::parse(&format!("{scheme}{}", text.trim())).ok()?;
    let is_single = !url.scheme().ends_with("+srv") && !url.host_str()?.contains([',', ';', '=']);
    is_single.then_some(url)
}

fn of_url(text: &str, default_port: u16) -> Option<String> {
    let url = parse(text)?;
    let port = url.port_or_known_default().unwrap_or(default_port);
    Some(address(url.host_str()?, port.into()))
}

/// Reads `Server=HOST,PORT;Database=…`.
fn of_sql_server(text: &str) -> Option<String> {
    let (_, server) = text
        .split(';')
        .filter_map(|pair| pair.split_once('='))
        .find(|(key, _)| matches!(&*key.trim().to_lowercase(), "server" | "data source"))?;
    of_url(
        &server.trim().trim_start_matches("tcp:").replace(',', ":"),
        1433,
    )
}
