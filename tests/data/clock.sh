# The shape `clock`: the jump of a clock that was behind when it stamped a message. Sourced by `write`; needs faketime.

content_of_clock() {
    local library
    library=$(faketime -m -f +0 printenv LD_PRELOAD)
    stop standalone TERM
    echo -15m >"$work/offset"
    LD_PRELOAD=$library FAKETIME_TIMESTAMP_FILE=$work/offset FAKETIME_NO_CACHE=1 DONT_FAKE_MONOTONIC=1 start_standalone "$data"
    g topic create slow --segments 1
    rest POST topics/public/default/slow/messages '{"value":"one"}'
    echo +0 >"$work/next-offset"
    mv "$work/next-offset" "$work/offset"
    until_true "grep 'jump of the clock stored' $work/standalone.log"
}

questions_of_clock() {
    ask consume slow --reader --from earliest -n 1
}
