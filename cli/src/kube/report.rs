//! `geminga kube report`: writes a support bundle. Anything that cannot be read is listed in errors.txt.

mod gather;
mod redact;

use std::{io::BufWriter, path::PathBuf};

use geminga_runtime::{
    clock::{Clock, SystemClock},
    units::ByteSize,
};
use kube::ResourceExt;
use serde_json::json;

use self::gather::Gather;
use super::access::Access;
use crate::{
    Failure, Format,
    archive::{Archive, Part},
    output,
};

/// The directory in the archive.
const DIRECTORY: &str = "geminga-report";

#[derive(Debug, clap::Args)]
pub(crate) struct ReportArgs {
    /// The GemingaCluster. Default: every cluster in the namespace.
    name: Option<String>,
    /// The output file. Default: geminga-report-CLUSTER-DATE.tar.gz, in the current directory.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Number of recent log lines to include from each container.
    #[arg(long, default_value_t = 2_000, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    log_lines: u32,
    /// Maximum total size before compression; files that do not fit are omitted.
    #[arg(long, default_value = "256MiB", value_name = "SIZE")]
    size_max: ByteSize,
}

pub(super) async fn run(args: &ReportArgs, access: &Access, format: Format) -> Result<(), Failure> {
    if access.all {
        return Err(Failure::usage("a report covers one namespace: name it", "kube report"));
    }
    let clusters = access.clusters(args.name.as_deref()).await?;
    let title = match (&args.name, clusters.as_slice()) {
        (Some(name), _) => name.clone(),
        (None, [only]) => only.name_any(),
        (None, _) => access.namespace.clone(),
    };
    let now = SystemClock.now();
    let file = args.out.clone().unwrap_or_else(|| {
        let date = output::time(now.0 / 1_000 * 1_000).replace([':', '-'], "");
        format!("geminga-report-{title}-{date}.tar.gz").into()
    });
    let part = Part::create(&file, "geminga kube report --out /tmp/report.tar.gz")?;
    let archive =
        Archive::new(BufWriter::new(part.open()?), DIRECTORY, now.0 / 1_000, args.size_max.0);
    let gather = Gather::new(access, args.name.as_deref(), args.log_lines, archive);
    let done = Box::pin(gather.everything()).await?;
    let bytes = part.keep(&file)?;
    let row = json!({
        "file": file,
        "bytes": bytes,
        "files": done.files,
        "left_out": done.errors,
    });
    output::object(format, &row)?;
    if done.errors > 0 {
        output::note(&format!("what was left out, and why: {DIRECTORY}/errors.txt in the file"));
    }
    output::note(
        "it has no Secrets, but it contains names, addresses and log lines of your cluster",
    );
    Ok(())
}
