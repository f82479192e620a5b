#!/bin/sh
# Prints the error reasons of the manual, each with its retry class, as a TypeScript module.
set -eu
awk -F ' [|] ' '
    BEGIN { print "export const REASONS = {" }
    /^[|] `[A-Z_]+`/ {
        gsub(/[|` ]/, "", $1)
        retry = $3 ~ /^safe/ ? "safe" : $3 ~ /^only under/ ? "same_sequence" : $3 ~ /^will be refused/ ? "never" : ""
        if (retry == "") { print "unknown retry class: " $3 > "/dev/stderr"; exit 1 }
        printf "  %s: \"%s\",\n", $1, retry
    }
    END { print "} as const;" }' ../../docs/reference/errors.md
