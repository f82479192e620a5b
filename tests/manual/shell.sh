# shellcheck shell=bash
# Functions for preparations.py. They run in a page's own network and directory. TOOL_name is the path of a tool.

use() {
    local name path
    for name; do path=TOOL_$name && PATH=$(dirname "${!path}"):$PATH; done
}

# wait_for COMMAND...: fails if the last background process ends first.
wait_for() { until "$@" >/dev/null 2>&1; do kill -0 $! && sleep 0.1 || { tail ./*.log && exit 1; }; done; }

start_standalone() {
    command geminga standalone "$@" >server.log 2>&1 &
    standalone=$!
    wait_for command geminga health
}

stop_standalone() { kill "$standalone" && wait "$standalone"; }

start_etcd() {
    use etcd
    etcd --unsafe-no-fsync >etcd.log 2>&1 &
    wait_for etcdctl endpoint health
}

# The executable accepts this command line, and does nothing.
parse() { command geminga "$@" --help >/dev/null; }

# A real API server, kubectl and Helm, but no operator and no nodes. Nothing waits for a pod, and a command for one is only parsed.
start_kubernetes() {
    use apiserver kubectl helm
    start_etcd
    openssl genrsa -out accounts.key 2048
    echo admin-token,admin,1,system:masters >tokens.csv
    # The two admission plugins need controllers.
    kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --cert-dir=apiserver \
        --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 --token-auth-file=tokens.csv --authorization-mode=RBAC \
        --service-account-issuer=https://kubernetes.default.svc --service-account-{,signing-}key-file=accounts.key \
        --disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection >apiserver.log 2>&1 &
    kubectl config set-cluster test --server=https://127.0.0.1:6443 --certificate-authority=apiserver/apiserver.crt
    kubectl config set-credentials test --token=admin-token
    kubectl config set-context test --cluster=test --user=test
    kubectl config use-context test
    wait_for kubectl get --raw /readyz

    helm() {
        local word words=()
        for word; do [ "$word" = --wait ] || words+=("$word"); done
        case $1 in
            test) command helm "$@" --help >/dev/null && command helm get hooks "${@:2:3}" | grep 'helm.sh/hook"\?: "\?test' ;;
            install | upgrade | uninstall) command helm "${words[@]}" --no-hooks ;;
            *) command helm "$@" ;;
        esac || return
        [[ $1 != install ]] || command kubectl wait --for condition=established crd --all >/dev/null
    }
    kubectl() {
        local own=()
        while [[ $# -gt 0 && $1 != -- ]]; do own+=("$1") && shift; done
        case " ${own[*]} " in
            *" exec "*) command kubectl "${own[@]}" --help >/dev/null && command "${@:2}" --help >/dev/null ;;
            *" run "*) cat >/dev/null && command kubectl "${own[@]}" --help >/dev/null && parse "${@:2}" ;;
            *" rollout status "*) command kubectl "${own[@]}" --watch=false ;;
            *) command kubectl "${own[@]}" ;;
        esac
    }
    geminga() {
        case " $* " in
            *" --wait-ready "* | " kube replace "*) parse "$@" ;;
            *) command geminga "$@" ;;
        esac
    }
}

# An empty API server in place of the running one.
replace_kubernetes() {
    # shellcheck disable=SC2046 # the ids of the jobs
    kill -9 $(jobs -p) && wait
    rm -r default.etcd
    start_kubernetes
}

# create_pods STATEFULSET: its pods and claims, as its controller would create them, and the ConfigMap that they would write.
create_pods() {
    kubectl -n messaging get statefulset "$1" -o json | python3 -c '
import json, sys
name, spec = sys.argv[1], json.load(sys.stdin)["spec"]
def show(kind, name, **fields): print(json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}))
show("ConfigMap", f"{name}-volumes")
for n in range(spec["replicas"]):
    show("Pod", f"{name}-{n}", spec={"containers": [{"name": "none", "image": "none"}]})
    for claim in spec["volumeClaimTemplates"]: show("PersistentVolumeClaim", claim["metadata"]["name"] + f"-{name}-{n}", spec=claim["spec"])
' "$1" | kubectl -n messaging apply -f -
}

# The fields that Argo CD is told to ignore exist.
explain_pointers() { sed -nE 's/.*kind: (\w+), jsonPointers: \[(.*)\].*/\1\2/p' "$1" | tr / . | xargs -n 1 kubectl explain; }

# In Docker's place, this checks the arguments against the Containerfile, and runs its command. tests/container runs the image itself.
imitate_docker() {
    declare -gA published=()
    docker() {
        case $1 in
            build) [[ $2 = --file && -f $3 && $4 = --tag && $6 = . ]] && file=$3 image=$5 ;;
            run)
                while shift && [[ $1 = -* ]]; do
                    case $1 in
                        --rm | --detach) ;;
                        --name) shift && container=$1 ;;
                        --volume) shift && grep -E "^VOLUME.* ${1#*:}( |$)" "$file" ;;
                        -p) shift && grep -E "^EXPOSE.* ${1##*:}( |$)" "$file" && published[${1##*:}]=${1%:*} ;;
                        *) false ;;
                    esac || return
                done
                [ "$*" = "$image" ] || return
                # shellcheck disable=SC2046 # the words of the command
                geminga $(sed -n 's/^CMD //p' "$file" | tr -d '[]",') >server.log 2>&1 &
                wait_for geminga health
                ;;
            exec) shift && { [ "$1" != -i ] || shift; } && [ "$1" = "$container" ] && "${@:2}" ;;
            port) [ "$2" = "$container" ] && echo "${published[$3]}" ;;
            *) false ;;
        esac
    }
}

# Prometheus parses the query, and the manual lists its metrics.
check_query() {
    local metric
    use promtool
    printf 'groups: [{name: manual, rules: [{record: example, expr: "%s"}]}]\n' "$(sed 's/"/\\"/g' "$1")" >query.yaml
    promtool check rules query.yaml
    for metric in $(grep -oE 'geminga_\w+' "$1"); do grep -w "$metric" "$ROOT/docs/reference/metrics.md"; done
}

# Leaves a registry with a schema at $OLD, and an empty one in its place. A refusal fails curl.
replace_registry() {
    stop_standalone
    echo fail-with-body >.curlrc
    geminga standalone --data-dir old --listen 127.0.0.2:8650 --health-listen 127.0.0.2:8651 >old.log 2>&1 &
    wait_for geminga health 127.0.0.2:8651
    OLD=http://127.0.0.2:8650
    curl --json '{"schema": "\"string\""}' "$OLD/subjects/orders-value/versions"
    start_standalone --data-dir new
}

# start_secured FLAG...: a new standalone with authentication, on which user:billing may do everything with the token $token.
start_secured() {
    stop_standalone
    start_standalone --data-dir secured --auth on "$@"
    token=$(geminga token create user:billing --token-file secured/admin-token)
    geminga grant add user:billing admin / --token-file secured/admin-token
}

# The registry admits the user information of these settings, which Confluent's serializers send by basic authentication.
log_in_to_registry() {
    start_secured
    GEMINGA_TOKEN_FILE=secured/admin-token geminga tenant create acme
    GEMINGA_TOKEN_FILE=secured/admin-token geminga namespace create acme/prod
    curl --fail-with-body --user "$(sed -n "s/^basic.auth.user.info=//p" "$1" | sed "s/TOKEN/$token/")" \
        "$(sed -n 's/^schema.registry.url=//p' "$1")/subjects"
}

# Kafka's own tool logs in with these settings.
log_in_to_kafka() {
    geminga tls issue certs --host localhost
    start_secured --tls-cert-file certs/broker.crt --tls-key-file certs/broker.key --tls-clients prefer
    { sed "s/\"\.\.\.\"/\"$token\"/" "$1" && printf 'ssl.truststore.type=PEM\nssl.truststore.location=certs/ca.crt\n'; } >client.properties
    java -XX:TieredStopAtLevel=1 -cp "$KAFKA_JARS/*" org.apache.kafka.tools.TopicCommand \
        --bootstrap-server localhost:9092 --command-config client.properties --create --topic invoices
}
