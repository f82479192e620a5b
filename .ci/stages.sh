# shellcheck shell=bash
# Chooses the stages of .ci/run, runs them in lanes side by side, and reports their wall and CPU time.

declare -a stages=()
declare -A queue_of=() inputs_of=() command_of=() lanes_of=()

# One line for each optional stage: its name, and a hash of its inputs when it last passed. Commit it with your change.
passed=.ci/passed

# Files of each stage: NAME.selected (why it runs), NAME.started (taken by a lane), NAME.log, NAME.time, NAME.result.
state=$(mktemp -d)

end_lanes() {
    local lane
    for lane in $(jobs -pr); do kill -- "-$lane" 2>/dev/null || true; done
    rm -rf "$state"
}
trap end_lanes EXIT

# stage QUEUE NAME INPUTS COMMAND...
stage() {
    stages+=("$2")
    queue_of[$2]=$1 inputs_of[$2]=$3 command_of[$2]=$(printf '%q ' "${@:4}")
}

# Of the stage's command and the files below its inputs, committed or not.
input_hash() {
    local file
    {
        echo "${command_of[$1]}"
        # shellcheck disable=SC2086 # a list of paths
        git ls-files --cached --others --exclude-standard -- ${inputs_of[$1]} | LC_ALL=C sort -u |
            while read -r file; do [ ! -f "$file" ] || echo "$file"; done | xargs -r -d '\n' sha256sum
    } | sha256sum | cut -c1-16
}

# select_stages [all | STAGE...]. The commit's hash seeds the rotation, so a second run of a commit chooses the same stages.
select_stages() {
    local name reason turn=$((16#$(git rev-parse --short=7 HEAD | cut -c1-7)))
    for name; do
        [ "$*" = all ] || [ -n "${queue_of[$name]:-}" ] || {
            echo "there is no stage '$name'; use 'all' alone, or any of: ${stages[*]}" >&2
            exit 2
        }
    done
    for name in "${stages[@]}"; do
        reason=
        [ -z "${inputs_of[$name]}" ] || input_hash "$name" >"$state/$name.inputs"
        if [ $# -gt 0 ]; then
            [[ $1 != all && " $* " != *" $name "* ]] || reason=requested
        elif [ -z "${inputs_of[$name]}" ]; then
            reason=required
        elif ! grep -qsx "$name $(<"$state/$name.inputs")" "$passed"; then
            reason='inputs changed'
        elif ((turn++ % 5 == 0)); then
            reason=rotation
        fi
        [ -z "$reason" ] || echo "$reason" >"$state/$name.selected"
        # Without a build, a stage that is named alone would test the server of an earlier one.
        if [[ -n $reason && ${command_of[$name]} == with_server* && ! -e $state/build-server.selected ]]; then
            echo "needed by $name" >"$state/build-server.selected"
        fi
    done
}

# Prints the stage's output in one piece when it ends, so that lanes do not mix their lines.
run_stage() {
    local name=$1 result TIMEFORMAT='%0R %0U %0S'
    echo "== $name starts after $SECONDS s: ${command_of[$name]}"
    # Not in a condition, where bash would ignore -e inside the stage's functions.
    set +e
    { time { (set -e && eval "${command_of[$name]}") </dev/null >"$state/$name.log" 2>&1; }; } 2>"$state/$name.time"
    result=$?
    set -e
    [ "$result" -eq 0 ] && result=passed || result=FAILED
    echo "$result" >"$state/$name.result"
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
            [ "${queue_of[$name]}" = "$1" ] && [ -e "$state/$name.selected" ] && mkdir "$state/$name.started" 2>/dev/null || continue
            run_stage "$name"
            if [ "$1" = build ] && build_failed; then break; fi
        done
    ) &
    set +m
    lanes_of[$1]+=" $!"
}

# wait_for_lanes QUEUE...
wait_for_lanes() {
    local queue
    # shellcheck disable=SC2086 # a list of process ids
    for queue; do wait ${lanes_of[$queue]} || true; done
}

build_failed() {
    local name
    for name in "${stages[@]}"; do
        if [ "${queue_of[$name]}" = build ] && grep -qsx FAILED "$state/$name.result"; then return 0; fi
    done
    return 1
}

# record NAME RESULT. A stage that failed loses its line, so it runs every time until it passes.
record() {
    {
        grep -sv "^$1 " "$passed" || true
        [ "$2" != passed ] || echo "$1 $(<"$state/$1.inputs")"
    } | LC_ALL=C sort >"$state/passed"
    cp "$state/passed" "$passed"
}

# Ends with the table of times and, of each failed stage, the failures and the last lines. Fails unless every selected stage passed.
report() {
    local name result wall user system cpu=0 status=0 rows=() failed=()
    for name in "${stages[@]}"; do
        [ -e "$state/$name.selected" ] || {
            rows+=("$(printf '%-18s %15s  %s' "$name" '' skipped)")
            continue
        }
        result='NOT RUN' wall=0 user=0 system=0
        [ ! -e "$state/$name.result" ] || { result=$(<"$state/$name.result") && read -r wall user system <"$state/$name.time"; }
        cpu=$((cpu + user + system))
        rows+=("$(printf '%-18s %7d %7d  %s (%s)' "$name" "$wall" $((user + system)) "$result" "$(<"$state/$name.selected")")")
        [ "$result" = passed ] || status=1
        [ "$result" != FAILED ] || failed+=("$name")
        [ "$result" = 'NOT RUN' ] || [ -z "${inputs_of[$name]}" ] || record "$name" "$result"
    done
    printf '\n%-18s %7s %7s\n' stage 'wall s' 'CPU s'
    printf '%s\n' "${rows[@]}"
    printf '%-18s %7d %7d\n' 'whole run' "$SECONDS" "$cpu"
    for name in "${failed[@]}"; do
        # A failure can be far above the end: a suite goes on with its other tests.
        printf '\n== the failures of %s\n' "$name"
        grep -a -m 10 -A 15 -E 'FAILED|panicked at' "$state/$name.log" | cut -c1-2000 || true
        printf '\n== the end of %s\n' "$name"
        tail -n 60 "$state/$name.log"
    done
    return $status
}
