//! `geminga operator`: reconciles clusters with their custom resources. It is stateless.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use geminga_cli::{Code, Failure, Format, Global, StopSignals, output};
use geminga_operator::{
    metrics::Metrics,
    operator::{OperatorConfig, OperatorParts, run as run_operator},
    server::Clients,
    workloads::broker_address,
};
use geminga_runtime::{
    clock::SystemClock,
    limits,
    random::Random,
    tasks::Tasks,
    telemetry::{MetricsAccess, MetricsRegistry, serve_health},
    watch,
};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{STOP_GRACE, cannot_listen, links, member_id};
use crate::settings::{Effective, SettingsError};

/// The timeout for a call to a Geminga server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest lease: the lease object counts whole seconds.
const LEASE_MIN: Duration = Duration::from_secs(1);
/// The shortest time between two full looks.
const RESYNC_MIN: Duration = Duration::from_millis(100);

/// Runs until a signal. If several run, one works and the others stand by.
pub(crate) async fn run(settings: Effective, global: &Global) -> Result<(), Failure> {
    limits::raise();
    let mut signals = StopSignals::catch()?;
    let config = config(&settings)?;
    let access = MetricsAccess { links: links(&settings, None)?, ..Default::default() };
    let id = config.id.clone();
    let registry = MetricsRegistry::new();
    let metrics = registry.with(Metrics::register);
    let client = geminga_operator::connect_counted(&metrics).await.map_err(|why| {
        Failure::new(
            Code::Usage,
            format!(
                "cannot connect to Kubernetes, either from inside a pod or with KUBECONFIG: {why}"
            ),
            "KUBECONFIG=FILE geminga operator",
        )
    })?;
    let tasks = Tasks::new("operator");
    let (ready, is_ready) = watch::channel(false);
    let listen = settings.parse::<SocketAddr>("operator.health_listen")?;
    let health = serve_health(listen, registry.clone(), is_ready, access, &tasks)
        .await
        .map_err(|error| cannot_listen(&settings, "operator.health_listen", &error))?;
    let parts = OperatorParts {
        client: client.clone(),
        servers: Arc::new(Clients::new(SERVER_TIMEOUT, metrics.clone()).with_accounts(client)),
        address: Arc::new(broker_address),
        clock: Arc::new(SystemClock),
        random: Random::from_os(),
        tasks: tasks.child("controllers"),
        metrics,
        ready,
        config,
    };
    let line = match global.output {
        Format::Table => format!("operator {id} runs, health on {health}"),
        Format::Json | Format::Yaml => {
            json!({"role": "operator", "id": id, "health": health.to_string()}).to_string()
        }
    };
    output::line(&line)?;
    let stop = CancellationToken::new();
    let mut running = std::pin::pin!(run_operator(parts, stop.clone()));
    tokio::select! {
        () = &mut running => {}
        () = signals.recv() => stop.cancel(),
    }
    if stop.is_cancelled() {
        tokio::select! {
            () = running => {}
            () = signals.recv() => return Ok(()),
        }
    }
    tasks.shutdown(STOP_GRACE).await;
    Ok(())
}

/// The operator's configuration; [`super::check`] uses it too.
pub(super) fn config(settings: &Effective) -> Result<OperatorConfig, SettingsError> {
    let at_least = |key, least: Duration| {
        let value = settings.time(key)?;
        if value < least {
            return Err(settings.invalid(key, format!("at least {} ms", least.as_millis())));
        }
        Ok(value)
    };
    let text = |key| settings.text(key).unwrap_or_default().to_owned();
    Ok(OperatorConfig {
        namespace: settings.text("operator.namespace").map(ToOwned::to_owned),
        id: member_id(settings, "operator.id")?,
        lease_namespace: text("operator.lease_namespace"),
        lease_name: text("operator.lease_name"),
        lease_length: at_least("operator.lease_ttl_ms", LEASE_MIN)?,
        resync: at_least("operator.resync_ms", RESYNC_MIN)?,
    })
}
