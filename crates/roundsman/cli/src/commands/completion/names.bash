
# Completes the names of targets, and leaves everything else to the function above.
# The names arrive quoted, and are only read here, so the shell never expands them.
_roundsman_with_names() {
    local name
    COMPREPLY=()
    while IFS= read -r name; do
        COMPREPLY+=("$name")
    done < <("$1" completions bash --names "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null)

    if [[ ${#COMPREPLY[@]} -eq 0 ]]; then
        _roundsman "$@"
    fi
}

if [[ "${BASH_VERSINFO[0]}" -eq 4 && "${BASH_VERSINFO[1]}" -ge 4 || "${BASH_VERSINFO[0]}" -gt 4 ]]; then
    complete -F _roundsman_with_names -o nosort -o bashdefault -o default roundsman
else
    complete -F _roundsman_with_names -o bashdefault -o default roundsman
fi
