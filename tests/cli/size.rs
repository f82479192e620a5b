//! `geminga size` needs no server, and prints what docs/operate/sizing.md says.

use std::{fs, process::Output};

use geminga_broker::config::CpuPrices;
use serde_json::{Value, json};

use crate::harness::{geminga, text};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operate/sizing.md");

fn size(flags: &str) -> Output {
    geminga().arg("size").args(flags.split_whitespace()).output().expect("the binary starts")
}

/// The block of an example as it should be: its command, and the output without indentation.
fn example(block: &str) -> String {
    let command = block.lines().next().expect("a command");
    let output = size(command.strip_prefix("$ geminga size").expect("this command"));
    assert!(output.status.success(), "{command}: {}", text(&output.stderr));
    assert!(text(&output.stderr).contains("modelled"));
    let table = text(&output.stdout);
    let lines: Vec<&str> = [command].into_iter().chain(table.lines().map(str::trim)).collect();
    lines.join("\n")
}

fn price_row(role: &str, prices: CpuPrices) -> String {
    let cells = [
        prices.wakeups_max,
        prices.wakeup_in_us,
        prices.wakeup_out_us,
        prices.batch_in_us,
        prices.batch_out_us,
        prices.message_us,
        prices.kib_in_us,
        prices.kib_out_us,
    ];
    format!("| {role} | {} |", cells.map(|cell| cell.to_string()).join(" | "))
}

#[test]
fn the_sizing_page_has_the_commands_output_and_its_prices() {
    let page = fs::read_to_string(PAGE).expect("the page");
    let blocks = page.split("```console\n").skip(1);
    let blocks = blocks.map(|rest| rest.split("\n```").next().expect("closed"));
    let mut parts: Vec<(&str, String)> = blocks.map(|block| (block, example(block))).collect();
    assert!(parts.iter().any(|(block, _)| block.contains("--rate 10000000 ")));
    for (role, prices) in [("broker", CpuPrices::BROKER), ("bookie", CpuPrices::BOOKIE)] {
        let row = page.lines().find(|line| line.starts_with(&format!("| {role} |")));
        parts.push((row.expect("a row of prices"), price_row(role, prices)));
    }
    let expected = parts.iter().fold(page.clone(), |page, (old, new)| page.replace(old, new));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(PAGE, expected).expect("written");
    }
    for (shown, printed) in parts {
        assert_eq!(shown, printed, "run this test with UPDATE_DOCS=1");
    }
}

#[test]
fn every_flag_of_size_reaches_its_json() {
    let output = size(
        "--rate 1000000 --size 1kB --fan-out 4 --retention 10h --time-on-bookies 1000s --batch-bytes 1MB --copies 2 \
         --broker-cores 64 --bookie-cores 64 --network-gbits 16 --disk-bandwidth 1GB --disk-size 2TB --zones 2 -o json",
    );
    let mut plan: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    for role in ["brokers", "bookies"] {
        assert!(plan[role]["each"]["busy_cores"].take().as_f64() > Some(0.0));
    }
    assert!(plan["monthly_cost"].take().is_object());
    let expected = json!({
        "monthly_cost": null,
        "brokers": {"count": 7, "limited_by": "network", "each": {
            "busy_cores": null,
            "bytes_in_per_second": 428_571_429,
            "bytes_out_per_second": 1_000_000_000,
        }},
        "bookies": {"count": 6, "limited_by": "disk bandwidth", "each": {
            "busy_cores": null,
            "bytes_in_per_second": 333_333_333,
            "bytes_out_per_second": 166_666_667,
            "disk_bytes": 1_000_000_000_000_u64,
            "disk_bytes_per_second": 500_000_000,
        }},
        "segments": {"count": 50, "limited_by": "messages"},
        "live_bytes": 2_000_000_000_000_u64,
        "object_bytes": 36_000_000_000_000_u64,
        "cross_zone_bytes_per_second": 3_500_000_000_u64,
    });
    assert_eq!(plan, expected);
}

#[test]
fn a_workload_that_makes_no_sense_is_a_usage_error_with_its_cause() {
    let zeros = "average-rate size batch-bytes copies retention time-on-bookies broker-cores bookie-cores \
                 network-gbits disk-bandwidth disk-size zones";
    let zeros = zeros
        .split_whitespace()
        .map(|flag| (format!("--rate 1 --{flag} 0"), format!("--{flag} must be more than 0")));
    let others = [
        ("", "--rate"),
        ("--rate 0", "--rate must be more than 0"),
        ("--rate fast", "such as 5000, 200k or 1.5M"),
        ("--rate 1 --average-rate 2", "--average-rate must not be more than --rate"),
        ("--rate 1 --network-gbits NaN", "such as 10 or 2.5"),
        ("--rate 200k --disk-size 8", "--disk-size (a bare number means bytes"),
        ("--rate 200k --disk-bandwidth 600", "--disk-bandwidth (a bare number means bytes"),
        ("--rate 1 --size 6MiB", "--size must be at most 5242880 bytes"),
        ("--rate 1 --batch-bytes 1GB", "--batch-bytes must be at most"),
        ("--rate 1 --price-puts NaN", "such as 0.02"),
        ("--rate 1 --price-disk=-1", "such as 0.02"),
        ("--rate 1 --segments 0", "--segments"),
        ("--rate 1 --retention 7", "needs one of the units"),
        ("--rate 1 --retention 1h --time-on-bookies 2h", "longer than --retention"),
        ("--rate 18446744073709551615 --fan-out 4294967295", "more than 1000000 brokers"),
    ];
    for (flags, cause) in
        zeros.chain(others.map(|(flags, cause)| (flags.to_owned(), cause.to_owned())))
    {
        let output = size(&flags);
        assert_eq!((output.status.code(), output.stdout.len()), (Some(2), 0), "{flags}");
        assert!(text(&output.stderr).contains(&cause), "{flags}: {}", text(&output.stderr));
    }
}

#[test]
fn rates_take_a_suffix_and_the_network_a_fraction() {
    let output = size(
        "--rate 1.5M --average-rate 200k --size 1kB --retention 1s --network-gbits 2.5 --broker-cores 64 -o json",
    );
    let plan: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!((&plan["brokers"]["count"], &plan["live_bytes"]), (&json!(39), &json!(600_000_000)));
}

#[test]
fn size_notes_sorting_and_a_single_copy() {
    for (flags, is_noted) in
        [("--batch-bytes 56KiB --copies 2", false), ("--batch-bytes 55KiB --copies 1", true)]
    {
        let notes = text(&size(&format!("--rate 1 {flags}")).stderr);
        assert_eq!(
            ["sorts", "--copies 1"].map(|words| notes.contains(words)),
            [is_noted; 2],
            "{notes}"
        );
    }
}

#[test]
fn each_price_decides_its_own_part_of_the_monthly_cost() {
    let parts = [
        ("cross-zone", "cross_zone"),
        ("puts", "requests"),
        ("gets", "requests"),
        ("objects", "object_storage"),
        ("disk", "disks"),
        ("core", "cores"),
    ];
    for (paid, part) in parts {
        let prices = parts.map(|(flag, _)| format!("--price-{flag} {}", u8::from(flag == paid)));
        let flags = format!("--rate 1M --time-on-bookies 1h -o json {}", prices.join(" "));
        let plan: Value = serde_json::from_slice(&size(&flags).stdout).expect("JSON");
        for kind in ["ordinary", "diskless"] {
            let cost = &plan["monthly_cost"][kind];
            assert!(
                cost[part].as_f64() > Some(0.0) && cost[part] == cost["total"],
                "{paid}: {cost}"
            );
        }
    }
}
