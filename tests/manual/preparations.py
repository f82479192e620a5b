"""Shell commands for what a page asks of its reader in prose. They may call the functions of shell.sh."""

from blocks import Selector, blocks_of


def example(page: str, language: str, start: str) -> str:
    return next(block.code for block in blocks_of(page) if Selector(page, language, start).matches(block))


QUICK_START = example("docs/operate/kubernetes.md", "sh", "helm install")
OPERATOR, DEVELOPMENT = QUICK_START.splitlines()[:2]
PRODUCTION = (
    "helm install demo charts/geminga-cluster -n messaging --set preset=production,backup.url=s3://backups/demo"
)

# A page begins with an empty standalone, unless it is listed here or has the comment OWN_SERVER.
OWN_SERVER = "<!-- This page starts its own server. -->"
BEGINNINGS = {
    "README.md": "imitate_docker",
    "docs/containers.md": "imitate_docker",
    "docs/operate/backup.md": "use etcd\nexport GEMINGA_BACKUP_URL=file://$PWD/backups\n"
    + example("docs/operate/cluster.md", "sh", "etcd"),
    "docs/operate/kubernetes.md": "start_kubernetes",
    "docs/operate/kubernetes-access.md": f"start_kubernetes\n{OPERATOR}",
    "docs/operate/kubernetes-applications.md": f"start_kubernetes\n{QUICK_START}"
    'kubectl create namespace shop\nkubectl create -f "$ECOSYSTEM_CRDS"\n'
    "kubectl wait --for condition=established crd --all",
    "docs/operate/kubernetes-etcd.md": f"start_kubernetes\n{OPERATOR}\n{PRODUCTION}\ncreate_pods demo-etcd-ha",
    "docs/operate/upgrade.md": f"start_kubernetes\n{QUICK_START}",
    "docs/operate/standby.md": r"""
        export GEMINGA_AUTH_MODE=on GEMINGA_AUTH_ADMIN_TOKEN_FILE=admin.token
        for host in 127.0.0.1 127.0.0.2; do
            geminga standalone --data-dir $host --listen $host:8650 --health-listen $host:8651 >$host.log 2>&1 &
            wait_for geminga health $host:8651
        done
        export GEMINGA_TOKEN_FILE=admin.token east=http://127.0.0.1:8650 west=http://127.0.0.2:8650
        geminga tenant create acme --server $east
        geminga namespace create acme/shop --server $east
        geminga topic create acme/shop/orders --server $east
        echo paid | geminga produce acme/shop/orders --server $east
    """,
    # A runbook begins with its problem.
    "docs/runbooks/full-disk.md": r"""start_standalone
        geminga topic create orders
        geminga sub create orders old-report --type shared --from earliest
        seq 1000 | geminga produce orders
    """,
    "docs/runbooks/hung-consumer.md": r"""start_standalone
        geminga topic create jobs
        geminga sub create jobs workers --type shared --from earliest --lease 1h
        echo resize | geminga produce jobs
        workers=http://127.0.0.1:8650/v1/topics/public/default/jobs/subscriptions/workers
        curl -sX POST "$workers/pull?consumer_name=worker-1&wait_ms=30000" >pulled.json
    """,
    "docs/runbooks/lag.md": r"""start_standalone
        geminga topic create orders
        geminga sub create orders billing --type shared --from earliest
        seq 100 | geminga produce orders
    """,
    "docs/runbooks/missing-message.md": r"""start_standalone
        geminga topic create orders
        geminga sub create orders billing --type shared --from earliest --filter "subject = 'paid'"
        echo 19.90 | geminga produce orders -k order-4711 --subject payed
    """,
    "docs/runbooks/stuck-key.md": r"""start_standalone
        geminga topic create orders
        geminga sub create orders billing --type key-shared --from earliest --backoff 10m
        printf 'broken\nsecond\nthird\n' | geminga produce orders -k customer-7
        geminga consume orders -s billing -n 1 --then release
    """,
}

# Commands that run before a block.
BEFORE = {
    Selector(
        "docs/clients/kafka.md", "sh", "echo 'customer-7"
    ): 'kcat() { LD_LIBRARY_PATH=$KCAT/lib "$KCAT/kcat" "$@"; }',
    Selector("docs/clients/schemas.md", "sh", "json='content-type: application/json'\ncurl -X PUT"): "replace_registry",
    Selector(
        "docs/operate/kubernetes.md", "sh", "helm install geminga-operator charts/geminga-operator -n geminga-system"
    ): "replace_kubernetes\ncp examples/production.yaml .\nAWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret",
    Selector("docs/operate/kubernetes.md", "sh", "geminga kube status"): f"replace_kubernetes\n{QUICK_START}",
    Selector(
        "docs/operate/kubernetes-access.md", "sh", "helm upgrade"
    ): f"helm uninstall demo -n messaging\n{DEVELOPMENT}",
    Selector("docs/operate/kubernetes-etcd.md", "sh", "kubectl -n messaging scale"): "create_pods demo-etcd-ha",
    Selector(
        "docs/operate/standby.md", "sh", "geminga mirror delete"
    ): "geminga consume acme/shop/orders -n 1 --server $west | grep paid\ngeminga mirror switch dr --server $east",
    Selector("docs/operate/tls.md", "sh", "etcdctl"): "start_etcd\netcdctl role add broker\netcdctl role add bookie",
}

# The command that uses a block which is no script. The block is in the file `block`.
USES = {
    Selector("docs/**", "toml"): "geminga config show --config block",
    Selector(
        "docs/operate/kubernetes*", "yaml", "apiVersion:"
    ): "kubectl apply --dry-run=server --validate=strict -f block",
    Selector("docs/operate/kubernetes-applications.md", "yaml", "ignoreDifferences:"): "explain_pointers block",
    Selector("docs/operate/monitoring.md", "yaml", "rule_files:"): "use promtool\n"
    "cp charts/geminga-cluster/monitoring/alerts.yaml .\npromtool check config block",
    Selector("docs/**", "promql"): "check_query block",
    Selector("docs/clients/kafka.md", "properties", "security.protocol"): "log_in_to_kafka block",
    Selector("docs/clients/schemas.md", "properties", "schema.registry.url"): "log_in_to_registry block",
}
