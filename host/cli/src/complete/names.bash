_oncue() {
    # COMP_WORDS would have an address split at its colons.
    local line=${COMP_LINE:0:COMP_POINT} words names
    read -ra words <<<"${line//[\"\']/}"
    [[ $line == *' ' ]] && words+=('')
    words=("${words[@]/#\~\//$HOME/}")
    if names=$("${words[0]}" __names "${words[@]}" 2>/dev/null); then
        read -d '' -ra COMPREPLY <<<"$names"
        COMPREPLY=("${COMPREPLY[@]#*=}")
    else
        _oncue_words "$@"
    fi
}
