# shellcheck shell=bash
# Chooses the stages of .ci/run, runs them in lanes side by side, and reports their wall and CPU time.

declare -a stages=()
declare -A queue_of=() when_of=() command_of=() lanes_of=()

# A file for each stage, with the time of its last pass on this machine, or -1 after a failure. It only decides the order.
history=${cache:?}/last-pass
mkdir -p "$history"

# Seconds since the start of the run. No optional stage starts after the budget, and one that still runs at the deadline has failed.
budget=${CI_BUDGET_SECONDS:-1800} deadline=${CI_DEADLINE_SECONDS:-5100}

# Files of each stage: NAME.selected (why it runs), NAME.started (taken by a lane), NAME.log, NAME.time, NAME.result.
state=$(mktemp -d)

end_lanes() {
    local lane
    for lane in $(jobs -pr); do kill -- "-$lane" 2>/dev/null || true; done
    rm -rf "$state"
}
trap end_lanes EXIT

# stage QUEUE NAME WHEN COMMAND...; WHEN is `required`, `optional` (within the budget) or `requested` (by `all` or by its name).
stage() {
    stages+=("$2")
    queue_of[$2]=$1 when_of[$2]=$3 command_of[$2]=$(printf '%q ' "${@:4}")
}

# Required stages keep their order. The others follow, the longest untested first; among equals the commit's hash decides.
order_stages() {
    local name commit
    commit=$(git rev-parse HEAD)
    mapfile -t stages < <(
        for name in "${stages[@]}"; do
            if [ "${when_of[$name]}" = required ]; then
                echo "-2 0 $name"
            else
                echo "$(cat "$history/$name" 2>/dev/null || echo 0) $(sha256sum <<<"$commit $name" | cut -c1-8) $name"
            fi
        done | LC_ALL=C sort --stable -k1,1n -k2,2 | cut -d' ' -f3
    )
}

# select_stages [all | required | STAGE...]
select_stages() {
    local name reason first_optional=
    for name; do
        [[ $* = all || $* = required || -n ${queue_of[$name]:-} ]] || {
            echo "there is no stage '$name'; use 'all' or 'required' alone, or any of: ${stages[*]}" >&2
            exit 2
        }
    done
    [ $# -gt 0 ] || order_stages
    for name in "${stages[@]}"; do
        case "$*:${when_of[$name]}" in
            :required | required:required) reason=required ;;
            :optional)
                reason=optional first_optional=${first_optional:-$name}
                # The queue `alone` runs before the other tests, and would use their budget in every run.
                [[ ${queue_of[$name]} != alone || $name = "$first_optional" ]] || continue
                ;;
            all:*) reason=requested ;;
            *) [[ " $* " = *" $name "* ]] && reason=requested || continue ;;
        esac
        echo "$reason" >"$state/$name.selected"
        # Without a build, a stage that is named alone would test the server of an earlier one.
        if [[ ${command_of[$name]} == with_server* && ! -e $state/build-server.selected ]]; then
            echo "needed by $name" >"$state/build-server.selected"
        fi
    done
}

is_optional() { grep -qsx optional "$state/$1.selected"; }

# Prints the stage's output in one piece when it ends, so that lanes do not mix their lines.
run_stage() {
    local name=$1 result TIMEFORMAT='%0R %0U %0S'
    echo -1 >"$history/$name"
    echo "== $name starts after $SECONDS s: ${command_of[$name]}"
    # Not in a condition, where bash would ignore -e inside the stage's functions.
    set +e
    { time { (set -e && eval "${command_of[$name]}") </dev/null >"$state/$name.log" 2>&1; }; } 2>"$state/$name.time"
    result=$?
    set -e
    [ "$result" -eq 0 ] && result=passed || result=FAILED
    echo "$result" >"$state/$name.result"
    [ "$result" = FAILED ] || date +%s >"$history/$name"
    { cat "$state/$name.log" && echo "== $name $result after $SECONDS s"; } | flock "$state" cat
}

# start_lane QUEUE NICENESS: a process group that runs the queue's stages which no other lane has taken. Later stages of the queue
# `build` need the earlier ones, so it stops at a failure.
start_lane() {
    local name
    set -m
    (
        set +m
        [ "$2" -eq 0 ] || renice -n "$2" -p "$BASHPID" >/dev/null
        for name in "${stages[@]}"; do
            if is_optional "$name" && ((SECONDS >= budget)); then continue; fi
            [ "${queue_of[$name]}" = "$1" ] && [ -e "$state/$name.selected" ] && mkdir "$state/$name.started" 2>/dev/null || continue
            run_stage "$name"
            if [ "$1" = build ] && build_failed; then break; fi
        done
    ) &
    set +m
    lanes_of[$1]+=" $!"
}

# Whether the deadline has passed, and only optional stages are unfinished.
is_overdue() {
    local name
    ((SECONDS >= deadline)) || return 1
    for name in "${stages[@]}"; do
        [[ ! -e $state/$name.selected || -e $state/$name.result ]] || is_optional "$name" || return 1
    done
}

# wait_for_lanes QUEUE...
wait_for_lanes() {
    local queue lane
    for queue; do
        for lane in ${lanes_of[$queue]}; do
            while kill -0 "$lane" 2>/dev/null && ! is_overdue; do sleep 0.2; done
        done
    done
}

build_failed() {
    local name
    for name in "${stages[@]}"; do
        if [ "${queue_of[$name]}" = build ] && grep -qsx FAILED "$state/$name.result"; then return 0; fi
    done
    return 1
}

# Ends with the table of times, the stages that were left out and, of each failed stage, the failures and the last lines.
# Fails unless every stage passed that started or had to.
report() {
    local name result wall user system cpu=0 status=0 rows=() failed=() left_out=()
    for name in "${stages[@]}"; do
        result='NOT RUN' wall=0 user=0 system=0
        if [ -e "$state/$name.result" ]; then
            result=$(<"$state/$name.result") && read -r wall user system <"$state/$name.time"
        elif [ -e "$state/$name.started" ]; then
            result=UNFINISHED
        elif [ ! -e "$state/$name.selected" ] || is_optional "$name"; then
            left_out+=("$name")
            continue
        fi
        cpu=$((cpu + user + system))
        rows+=("$(printf '%-18s %7d %7d  %s (%s)' "$name" "$wall" $((user + system)) "$result" "$(<"$state/$name.selected")")")
        [ "$result" = passed ] || status=1
        [[ $result = passed || $result = 'NOT RUN' ]] || failed+=("$name")
    done
    printf '\n%-18s %7s %7s\n' stage 'wall s' 'CPU s'
    printf '%s\n' "${rows[@]}"
    printf '%-18s %7d %7d\n' 'whole run' "$SECONDS" "$cpu"
    echo "left out: ${left_out[*]:-none}"
    for name in "${failed[@]}"; do
        # A failure can be far above the end: a suite goes on with its other tests.
        printf '\n== the failures of %s\n' "$name"
        grep -a -m 10 -A 15 -E 'FAILED|panicked at' "$state/$name.log" | cut -c1-2000 || true
        printf '\n== the end of %s\n' "$name"
        tail -n 60 "$state/$name.log"
    done
    return $status
}
