# shellcheck shell=bash disable=SC2034
# The `mongo` image sources initialization scripts into its entry point, so they can use its functions and variables. These are
# equivalents. Scripts often call them in a command substitution, where a missing one would not stop the script.

mongoShell=mongosh rootAuthDatabase=admin originalArgOne=mongod

# Prints the argument as a JavaScript string.
_js_escape() {
    local LC_ALL=C escaped=$1 slash=\\ code character
    escaped=${escaped//"$slash"/"$slash$slash"}
    escaped=${escaped//\"/"$slash"\"}
    for code in 0{1..9} 0{a..f} 1{0..9} 1{a..f}; do
        printf -v character %b "\\x$code"
        escaped=${escaped//"$character"/"${slash}u00$code"}
    done
    printf '"%s"\n' "$escaped"
}

# file_env NAME [DEFAULT] exports NAME, which is read from the file that NAME_FILE names, if any.
file_env() {
    set -- "$1" "${1}_FILE" "${2-}"
    local _contents
    case ${!1:+value}${!2:+file} in
        valuefile) echo "$1 and $2 are both set; remove one" >&2 && exit 1 ;;
        file) _contents=$(<"${!2}") || exit 1 ;;
        *) _contents=${!1:-$3} ;;
    esac
    unset "$2"
    export "$1=$_contents"
}

_dbPath() { printf '%s\n' "${dbPath:?}"; }

_parse_config() {
    echo "_parse_config is not supported in initialization scripts" >&2
    kill $$
}

# The rest take an option, for some its value, and then a command line. Those that edit it leave the result in mongodHackedArgs.
_mongod_hack_get_arg_val() {
    local at
    for ((at = 2; at <= $#; at++)); do
        [[ ${!at} != "$1" ]] || { printf '%s\n' "${*:at+1:1}" && return; }
        [[ ${!at} != "$1="* ]] || { printf '%s\n' "${!at#*=}" && return; }
    done
    false
}

_mongod_hack_have_arg() { _mongod_hack_get_arg_val "$@" >/dev/null; }

_mongod_hack_ensure_arg() {
    mongodHackedArgs=("${@:2}")
    _mongod_hack_have_arg "$@" || mongodHackedArgs+=("$1")
}

_mongod_hack_ensure_no_arg() {
    local word
    mongodHackedArgs=()
    for word in "${@:2}"; do [[ $word = "$1" ]] || mongodHackedArgs+=("$word"); done
}

_mongod_hack_ensure_no_arg_val() {
    local word previous=
    mongodHackedArgs=()
    for word in "${@:2}"; do
        [[ ${word%%=*} = "$1" || $previous = "$1" ]] || mongodHackedArgs+=("$word")
        previous=$word
    done
}

_mongod_hack_ensure_arg_val() {
    _mongod_hack_ensure_no_arg_val "$1" "${@:3}"
    mongodHackedArgs+=("${@:1:2}")
}
