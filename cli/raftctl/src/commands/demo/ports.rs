//! Checks that the ports of a demo are free.

use std::net::{IpAddr, SocketAddr, TcpListener};

use anyhow::bail;

use super::plan::DemoProcessSpec;

/// Fails if a port is in use; the error reports the port and the process that needs it.
pub(super) fn check(host: IpAddr, processes: &[DemoProcessSpec]) -> anyhow::Result<()> {
    // Holds all ports at the same time, which also detects a port that two processes of the demo need.
    let mut listeners = Vec::new();
    for process in processes {
        for &port in &process.ports {
            let address = SocketAddr::new(host, port);
            match TcpListener::bind(address) {
                Ok(listener) => listeners.push(listener),
                Err(error) => {
                    bail!(
                        "{} cannot listen on {address}: {error}; stop the process that uses this port, or choose another --base-port",
                        process.name
                    );
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::{
        commands::demo::plan::{DemoProcessCommand, DemoProcessRole},
        process::binary::MulticallBinaryKind,
    };

    #[test]
    fn error_names_the_busy_port_and_its_process() {
        let host = Ipv4Addr::LOCALHOST.into();
        let busy = TcpListener::bind((host, 0)).unwrap();
        let port = busy.local_addr().unwrap().port();
        let process = DemoProcessSpec {
            name: "node3".to_owned(),
            role: DemoProcessRole::Node,
            number: 3,
            command: DemoProcessCommand::Builtin(MulticallBinaryKind::RaftNode, Vec::new()),
            ports: vec![port],
        };
        let error = check(host, std::slice::from_ref(&process)).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with(&format!("node3 cannot listen on 127.0.0.1:{port}")),
            "{error}"
        );
        drop(busy);
        check(host, &[process]).unwrap();
    }
}
