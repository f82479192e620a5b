# What a sample is asked. Sourced by `write`, which writes each question with the executable's answer as a line of JSON. The
# tests ask today's executable the same, in the same order: its answers must hold what is written here.
#
# how='{"any_order":true}' before a question: messages may come in any order. '{"eventually":true}': asked until it is so.

# Left out of answers: what another process, another load of the data or another wording may change.
lasting='walk(if type == "object" then del(.broker, .epoch, .ledgers, .loaded, .stored_bytes, .consumer, .consumers, .held,
    .summary, .last_error, (if .duplicate == true then .offset else empty end)) else . end)'
# And of what was made while asking, its times.
recent='walk(if type == "object" then del(.publish_time_ms, .producer_name, .created_at, .died) else . end)'

# question ASK INPUT FILTER COMMAND...
question() {
    local ask=$1 input=$2 filter=$3 answer
    shift 3
    until answer=$("$@" <<<"$input"); do
        [[ ${how:-} == *eventually* ]] || return 1
        sleep 0.1
    done
    jq -cs --argjson ask "$ask" --arg input "$input" --argjson how "${how:-null}" \
        "{\$ask} + (if \$input == \"\" then {} else {\$input} end) + \$how + {answer: (. | $lasting | $filter)}" <<<"$answer"
}
words() { jq -cn '$ARGS.positional' --args -- "$@"; }

# ask ARGUMENTS...: a client command about what is stored.
ask() { question "$(words "$@")" "" . g "$@"; }
# ask_deliverable ARGUMENTS...: consumes what no lease of an earlier pull holds back. The question asks for that number of messages.
ask_deliverable() {
    local messages
    messages=$(g consume "$@" --idle-timeout 15s)
    question "$(words consume "$@" -n "$(jq -s length <<<"$messages")")" "" . echo "$messages"
}
# ask_recent ARGUMENTS...: the same about what was published while asking.
ask_recent() { question "$(words "$@")" "" "$recent" g "$@"; }
# tell INPUT ARGUMENTS...: a client command that reads a line.
tell() { question "$(words "${@:2}")" "$1" . g "${@:2}"; }
# ask_refused ARGUMENTS...: a client command that the server refuses (exit code 4).
ask_refused() { how='{"refused":true}' question "$(words "$@")" "" . refuses g "$@"; }
refuses() { "$@" 2>/dev/null && false || [ $? -eq 4 ]; }
# ask_rest METHOD PATH [BODY]
ask_rest() { question "$(words "$1" "/v1/$2")" "${3:-}" . rest "$@"; }

questions() {
    what_lies_there
    what_is_left_to_consume
    how_it_goes_on
}

what_lies_there() {
    local topic count subscription scope
    ask tenant ls
    ask namespace ls acme
    ask topic ls
    ask topic ls acme/eu
    while read -r topic count; do
        ask consume "$topic" --reader --from earliest -n "$count"
        ask topic describe "$topic"
    done <<'TOPICS'
orders 112
jobs 65
shop 100
acme/eu/prices 62
archive 70
copied 30
spent 10
TOPICS
    ask_rest GET "topics/public/default/orders/messages?segment=0&offset=0&messages_max=1000"
    ask consume acme/eu/prices --reader --compacted --from earliest -n 13
    ask tier status archive
    ask tier verify archive
    for subscription in orders/audit orders/billing orders/later jobs/workers jobs/hopeless shop/carts shop/copy spent/reader; do
        ask sub describe "${subscription%/*}" "${subscription#*/}"
        ask sub explain "${subscription%/*}" "${subscription#*/}"
    done
    ask sub delayed ls jobs workers
    ask sub dlq ls jobs workers
    for scope in "" acme acme/eu acme/eu/rules public/default/archive; do
        ask policy get ${scope:+"$scope"}
    done
}

what_is_left_to_consume() {
    local any='{"any_order":true}'
    ask_recent namespace create public/letters # the dead letters that waited for it go out
    ask consume orders -s audit -n 102
    ask consume orders -s billing -n 32
    ask consume spent -s reader -n 5
    ask consume shop -s copy -n 91
    how=$any ask_deliverable shop -s carts
    how=$any ask_deliverable jobs -s workers
    how=$any ask_deliverable jobs -s hopeless
    ask sub describe jobs workers
    how='{"eventually":true}' ask_recent consume public/letters/unread --reader --from earliest -n 3
    how='{"eventually":true}' ask sub describe jobs hopeless
    ask sub delayed ls jobs hopeless
}

how_it_goes_on() {
    local topic
    # Known producers: what they sent is stored once, and they go on behind it.
    ask_rest POST "topics/public/default/orders/messages?producer_name=till&sequence=3" '{"key":"till","value":"receipt 3"}'
    ask_rest POST "topics/public/default/orders/messages?producer_name=till&sequence=4" '{"key":"till","value":"receipt 4"}'
    tell fourth produce orders --name press
    for topic in jobs archive copied spent acme/eu/prices; do
        tell more produce $topic -k key-1
    done
    ask_recent consume orders -s audit -n 2
    ask_recent consume orders -s later -n 2
    ask sub seek orders audit --to earliest
    ask consume orders -s audit -n 10
    ask topic compact acme/eu/prices
    ask_recent consume acme/eu/prices --reader --compacted --from earliest -n 9
    ask tier offload archive --roll
    ask_recent consume archive --reader --from 40 -n 31
    ask_recent sub dlq replay jobs workers
}

questions_of_level_5() {
    ask consume years --reader --from earliest -n 390
    ask_rest GET "topics/public/default/years/messages?segment=0&offset=170&messages_max=3"
    tell more produce years
    ask_recent consume years --reader --from 380 -n 11
}
