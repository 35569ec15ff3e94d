function __oncue_find_names
    set -l words (commandline -opc)
    set -l last (commandline -ct)
    set -g __oncue_names ($words[1] __names $words "$last" 2>/dev/null | string replace -r '.*=' '')
    set -q __oncue_names[1]
end
complete -c oncue -f -n __oncue_find_names -a '$__oncue_names'
complete -c oncue -x -n __oncue_find_names -a '$__oncue_names' -l queue -l from -l plugin -l process -l backout-queue
