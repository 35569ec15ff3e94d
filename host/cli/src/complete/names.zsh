_oncue() {
    local names
    if names=$("$words[1]" __names "${(@Q)words[1,CURRENT-1]}" "$PREFIX" 2>/dev/null); then
        compadd -- ${(f)names}
    else
        _oncue_words "$@"
    fi
}
