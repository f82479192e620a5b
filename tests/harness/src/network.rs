//! Hosts in network namespaces, and a router between them that drops packets on demand.
//!
//! A [`Proxy`](crate::Proxy) cannot separate two members: each has one address for all, and heartbeats go to a broker's own listener.
//! The router has no way out, and a user namespace stands in for root. It needs the programs of util-linux and iproute2.

use std::{
    collections::BTreeMap,
    env,
    io::{Read, Write},
    net::Ipv4Addr,
    process::{Child, Command, Stdio},
};

use crate::{Etcd, ports};

/// Set for a test that runs in its namespaces.
const INSIDE: &str = "TEST_NETWORK_IS_ENTERED";
/// Of the block that is reserved for examples (RFC 5737). Hosts get the addresses after it.
const ROUTER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// The priority of the router's rules that drop.
const CUTS: u32 = 100;

/// The machine of a process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Host {
    ip: Ipv4Addr,
    /// A process in its namespace; none for the test's own.
    holder: Option<u32>,
}

impl Host {
    pub(crate) const LOCAL: Self = Self { ip: Ipv4Addr::LOCALHOST, holder: None };

    /// `host:port` for a new listener.
    pub(crate) fn free_address(self) -> String {
        format!("{}:{}", self.ip, ports::free())
    }

    /// The same command on this host. Signals still reach it by its pid.
    pub(crate) fn place(self, command: Command) -> Command {
        let Some(holder) = self.holder else { return command };
        let mut entered = Command::new("nsenter");
        entered.args(["--net", "--target", &holder.to_string(), "--"]);
        entered.arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => entered.env(name, value),
                None => entered.env_remove(name),
            };
        }
        entered
    }

    /// Runs a shell script, and returns its output.
    fn run(self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin\n{script}")]);
        let output = self.place(shell).output().expect("nsenter of util-linux runs");
        assert!(output.status.success(), "{script}:\n{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// `127.0.0.1:PORT` for a new listener.
#[must_use]
pub fn free_address() -> String {
    Host::LOCAL.free_address()
}

/// The packets that a partition drops. Neither end is notified, and TCP sends them again after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// All between the two sides.
    Both,
    /// Those of the first side, on connections that it opens. The other side still reaches it.
    Requests,
    /// Those of the other side, on the same connections.
    Answers,
}

/// The router and its hosts. The test itself is the host [`Self::CLIENTS`].
#[derive(Debug)]
pub struct Network {
    router: Host,
    hosts: BTreeMap<String, Host>,
    /// Each keeps a namespace, and ends with its standard input.
    holders: Vec<Child>,
}

impl Network {
    pub const CLIENTS: &str = "clients";

    /// Runs the calling test again in namespaces of its own, where this returns its network. Outside it returns none, once that run
    /// has passed. Nothing can be fetched in there, so get the test's tools first.
    pub fn enter() -> Option<Self> {
        if env::var_os(INSIDE).is_some() {
            return Some(Self::new());
        }
        let (_built, thread) = (Etcd::binary(), std::thread::current());
        let test = thread.name().expect("a test's thread has its name");
        let output = Command::new("unshare")
            .args(["--user", "--map-root-user", "--net", "--"])
            .arg(env::current_exe().expect("the test's path"))
            .args([test, "--exact", "--nocapture"])
            .env(INSIDE, "1")
            .stderr(Stdio::inherit())
            .output()
            .expect("unshare of util-linux runs");
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains(" 1 passed;"), "{test} failed, or got no user namespace: {report}");
        None
    }

    fn new() -> Self {
        let mut network = Self { router: Host::LOCAL, hosts: BTreeMap::new(), holders: Vec::new() };
        network.router = Host { ip: ROUTER, holder: Some(network.new_namespace()) };
        network.router.run("echo 1 >/proc/sys/net/ipv4/ip_forward");
        network.attach(Self::CLIENTS, std::process::id());
        network
    }

    fn new_namespace(&mut self) -> u32 {
        let mut command = Command::new("unshare");
        command.args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        self.holders.push(command.spawn().expect("unshare of util-linux runs"));
        let holder = self.holders.last_mut().expect("it was just added");
        // It echoes once it has its namespace.
        holder.stdin.as_mut().expect("piped").write_all(b"\n").expect("it reads");
        holder.stdout.as_mut().expect("piped").read_exact(&mut [0]).expect("it has a namespace");
        holder.id()
    }

    pub(crate) fn add_host(&mut self, name: &str) -> Host {
        let holder = self.new_namespace();
        self.attach(name, holder)
    }

    fn attach(&mut self, name: &str, holder: u32) -> Host {
        let ip = Ipv4Addr::from_bits(ROUTER.to_bits() + 1 + self.hosts.len() as u32);
        self.router.run(&format!(
            "ip link add name {name} type veth peer name uplink netns {holder}
             ip address add {ROUTER} peer {ip} dev {name}
             ip link set dev {name} up"
        ));
        let host = Host { ip, holder: Some(holder) };
        host.run(&format!(
            "ip link set dev lo up
             ip address add {ip} peer {ROUTER} dev uplink
             ip link set dev uplink up
             ip route add default via {ROUTER}"
        ));
        self.hosts.insert(name.to_owned(), host);
        host
    }

    /// Separates these hosts from those, except from each other.
    pub fn cut(&self, these: &[String], those: &[String], cut: Cut) {
        let listeners = format!("{}-{}", ports::FIRST, ports::FIRST + ports::COUNT - 1);
        let mut rules = Vec::new();
        for other in those.iter().filter(|other| !these.contains(other)) {
            for one in these {
                let (one, other) = (self.hosts[one].ip, self.hosts[other].ip);
                let (there, back) =
                    (format!("from {one} to {other}"), format!("from {other} to {one}"));
                match cut {
                    Cut::Both => rules.extend([there, back]),
                    Cut::Requests => rules.push(format!("{there} ipproto tcp dport {listeners}")),
                    Cut::Answers => rules.push(format!("{back} ipproto tcp sport {listeners}")),
                }
            }
        }
        self.drop_packets(&rules);
    }

    /// Holds up the clients' open connections to this `host:port`. New ones pass.
    pub fn hold_connections(&self, to: &str) {
        let from = self.hosts[Self::CLIENTS].ip;
        let rule = |port| format!("from {from} ipproto tcp sport {port}");
        self.drop_packets(
            &self.ports("state established", to).iter().map(rule).collect::<Vec<_>>(),
        );
    }

    /// The number of connections to this `host:port` that a client has closed and the server has not.
    pub fn abandoned_connections(&self, to: &str) -> usize {
        self.ports("state fin-wait-1 state fin-wait-2", to).len()
    }

    /// The clients' ports of their connections in these states.
    fn ports(&self, states: &str, to: &str) -> Vec<u16> {
        let listed = self.hosts[Self::CLIENTS].run(&format!("ss -Htn {states} dst {to}"));
        let port =
            |line: &str| line.split_once(':')?.1.split_whitespace().next()?.parse::<u16>().ok();
        listed.lines().map(|line| port(line).expect("an address with a port")).collect()
    }

    fn drop_packets(&self, rules: &[String]) {
        let lines = rules.iter().map(|rule| format!("rule add priority {CUTS} {rule} blackhole"));
        let lines = lines.collect::<Vec<_>>().join("\n");
        self.router.run(&format!("echo '{lines}' | ip -batch -"));
    }

    /// Ends every partition.
    pub fn heal(&self) {
        self.router.run(&format!("ip rule flush priority {CUTS}"));
    }

    /// The names of all hosts but the clients'.
    pub fn servers(&self) -> Vec<String> {
        self.hosts.keys().filter(|name| *name != Self::CLIENTS).cloned().collect()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for holder in &mut self.holders {
            let _closes_its_input = holder.wait();
        }
    }
}
