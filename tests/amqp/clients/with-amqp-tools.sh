#!/usr/bin/env bash
# Uses the command-line tools of rabbitmq-c. Takes the broker's URL.
set -euxo pipefail
url=--url=$1

[ "$(amqp-declare-queue "$url" --queue tools.jobs --durable)" = tools.jobs ]
printf 'one\ntwo\nthree\n' | amqp-publish "$url" --routing-key tools.jobs --persistent --line-buffered
[ "$(amqp-get "$url" --queue tools.jobs)" = one ]
[ "$(amqp-consume "$url" --queue tools.jobs --count 2 --prefetch-count 1 cat)" = $'two\nthree' ]

head -c 1000000 /dev/urandom >large
amqp-publish "$url" --routing-key tools.jobs --header 'kind: large' <large
amqp-get "$url" --queue tools.jobs | cmp - large

# amqp-get exits with 2 if the queue is empty.
code=0
amqp-get "$url" --queue tools.jobs || code=$?
[ "$code" = 2 ]
[ "$(amqp-delete-queue "$url" --queue tools.jobs)" = 0 ]
