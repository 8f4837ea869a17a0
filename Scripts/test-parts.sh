# Runs the parts of Scripts/test, and records their results in the directory $results for Scripts/test-summary:
#
#   times      a line for each part, which ends with FAILED where it failed
#   costs      a line for each measured test: its processor time, its elapsed time and its name
#   counts     lines of "PASSED FAILED"
#   failures   the names of failed tests
#   reasons    why each failed part failed
#   skips      a line for each skip, with its reason
#   finished   the names of the parts that have a result, which a resumed run skips
#   PART.log   each part's output
# shellcheck shell=bash disable=SC2154

# The commands of the current lane begin with these words.
priority=()
is_beside=""
# The processes of the lanes that run beside the main one.
lanes=()

end_tree() {
    local pid children
    for pid in "$@"; do
        children=$(cat /proc/"$pid"/task/*/children 2>/dev/null || pgrep -P "$pid")
        kill "$pid" 2>/dev/null
        # shellcheck disable=SC2086
        end_tree $children
    done
}

count() { echo "$1 $2" >>"$results/counts"; }

# part NAME FUNCTION ARGUMENT…: a step that runs only once, even if the run is resumed.
part() {
    ! grep -qxF "$1" "$results/finished" || return 0
    step "$@"
    echo "$1" >>"$results/finished"
}

# step NAME FUNCTION ARGUMENT…: runs the function with $log set, and records its time and its skips. The function may write why it
# failed to $log.reasons.
step() {
    local name=$1 begun=$SECONDS code=0 log processor
    shift
    log=$results/$(printf %s "$name" | tr -cs 'A-Za-z0-9' -).log
    : >"$log"
    : >"$log.times"
    : >"$log.reasons"
    printf '\n== %s\n' "$name"
    "$@" || code=$?
    # The summary is all that a shortened log shows, so it has to say why the part failed.
    [ $code = 0 ] || [ -s "$log.reasons" ] || tail -n 30 "$log" | cut -c 1-300 | awk -v name="$name" '{ print name ": " $0 }' >"$log.reasons"
    cat "$log.reasons" >>"$results/reasons"
    # Tests and scripts print the first form. Swift Testing prints the second for `.enabled(if:)`.
    sed -nE 's/.*SKIPPED: //p; s/^[^[:alnum:]]*Test (".*"|[^ ]+) skipped(: "(.*)"|\.)$/\1: \3/p' "$log" >>"$results/skips"
    [ -z "$is_beside" ] || name+=" (beside)"
    sed -nE 's/.*TIME: ([0-9.]+) s processor, ([0-9.]+) s elapsed: /\1 \2 /p' "$log" "$log.times" >>"$results/costs"
    processor=$(awk '/^TOTAL: / { sum += $2 } END { if (sum) printf "%d s", sum }' "$log.times")
    rm "$log.times" "$log.reasons"
    printf '%6d s  %9s  %-46s %s\n' $((SECONDS - begun)) "$processor" "$name" "$([ $code = 0 ] || echo FAILED)" >>"$results/times"
    return "$code"
}

# beside [--when-idle] FUNCTION ARGUMENT…: runs it in a new lane, whose output `collect` shows. With --when-idle the lane gets a
# processor only while the others wait.
beside() {
    (
        [ "$1" != --when-idle ] || { priority=(Scripts/when-idle) && shift; }
        is_beside=yes
        "$@"
        exit 0
    ) >"$scratch/lane-${#lanes[@]}" 2>&1 &
    lanes+=($!)
}

collect() {
    local number
    for number in "${!lanes[@]}"; do
        wait "${lanes[number]}" || echo "          a parallel lane FAILED" >>"$results/times"
        cat "$scratch/lane-$number"
    done
    lanes=()
}

# measured [--each-test] COMMAND…: runs it at the lane's priority. With MESH_TEST_MEASURE=1 its processor time is recorded.
measured() {
    local meter=(Scripts/measure)
    [ "$1" != --each-test ] || { meter+=("$1") && shift; }
    meter+=("$log.times")
    [ "${MESH_TEST_MEASURE:-}" = 1 ] || meter=()
    "${meter[@]}" "${priority[@]}" "$@"
}

# logged COMMAND…: also adds its output to the part's log.
logged() { measured "$@" 2>&1 | tee -a "$log"; }

# counted NAME COMMAND…: also adds up what its line `NAME: N passed, N failed` says.
counted() {
    local name=$1 code=0 passed failed
    shift
    logged "$@" || code=$?
    read -r passed failed < <(sed -nE "s/^$name: ([0-9]+) passed, ([0-9]+) failed.*/\1 \2/p" "$log") || {
        echo "error: $name ended before its summary" | tee -a "$log"
        passed=0 failed=1 code=1
    }
    [ "$failed" = 0 ] || grep -aE -m 3 -A 14 '^ *FAIL' "$log" | cut -c 1-300 | sed "s/^/$name: /" >>"$log.reasons"
    count "$passed" "$failed"
    return "$code"
}

# The names of the tests whose lines in the part's log go on with this pattern.
test_names() {
    sed -nE "/^[^[:alnum:]]*Test (run|case) /d; s/ with [0-9]+ test cases? / /; s/^[^[:alnum:]]*Test (\".*\"|[^ ]+) $1.*/\1/p" "$log"
}

# swift_tests [--scheduled] OPTION…: runs tests once, by the options of Scripts/run-tests, and adds up what Swift Testing says of them.
# Scheduled tests take turns and measure themselves.
swift_tests() {
    local code=0 total failed skipped meter=(--each-test)
    [ "$1" != --scheduled ] || { meter=() && shift; }
    # The tests' own output is buffered, and would arrive in the middle of Swift Testing's lines.
    measured "${meter[@]}" Scripts/run-tests "$@" 2>&1 >"$log.out" | sed -uE 's/\x1b\[[0-9;]*m//g' | tee -a "$log" |
        sed -uE '/^[^[:alnum:]]*(Test|Suite) .* started\.$/d' || code=$?
    tee -a "$log" <"$log.out"
    rm "$log.out"
    test_names 'failed after ' >>"$results/failures"
    grep -a -A 8 'recorded an issue' "$log" | cut -c 1-500 | head -n 60 >>"$log.reasons"
    failed=$(test_names 'failed after ' | wc -l)
    skipped=$(test_names '(skipped[:.]|was cancelled after )' | wc -l)
    total=$(sed -nE 's/.*Test run with ([0-9]+) tests?.*/\1/p' "$log" | tail -n 1)
    if [ "${total:-0}" = 0 ]; then
        case $code in
        69) echo "error: no test matches: $*" ;;
        124) echo "error: the test run took more than $MESH_TEST_MINUTES minutes" ;;
        *) echo "error: the test run ended before its summary, with the exit code $code" ;;
        esac >>"$log.reasons"
        test_names 'started\.' | grep -vxFf <(test_names '(passed|failed|was cancelled) after ') | head -n 20 |
            sed 's/^/not finished: /' >>"$log.reasons"
        count "$(test_names 'passed after ' | wc -l)" $((failed + 1))
        return 1
    fi
    [ $code = 0 ] || [ "$failed" != 0 ] || failed=1
    count $((total - failed - skipped)) "$failed"
    return "$code"
}
