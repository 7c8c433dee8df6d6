//! Webhook receivers that record every alert.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

/// The alerts that any of its receivers got, each as `SINK STATE: TEXT`.
#[derive(Clone, Default)]
pub(crate) struct Inbox(Arc<Mutex<Vec<String>>>);

impl Inbox {
    /// Starts a receiver in this thread's namespace, and returns its URL.
    pub(crate) fn listen(&self, address: Ipv4Addr) -> String {
        let listener = TcpListener::bind((address, 0)).expect("a free port");
        let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
        let inbox = self.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let inbox = inbox.clone();
                std::thread::spawn(move || inbox.receive(&stream));
            }
        });
        url
    }

    /// Removes and returns the alerts received so far.
    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().expect("no receiver panics"))
    }

    fn receive(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let head = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = head.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| {
            let line = line.to_ascii_lowercase();
            line.strip_prefix("content-length: ")?.parse().ok()
        })?;
        let message: Value = serde_json::from_reader(reader.take(length)).ok()?;
        for item in message["items"].as_array()? {
            let (sink, state) = (message["sink"].as_str()?, item["state"].as_str()?);
            let line = format!("{sink} {state}: {}", item["text"].as_str()?);
            self.0.lock().expect("no receiver panics").push(line);
        }
        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
        stream.write_all(response).ok()
    }
}
