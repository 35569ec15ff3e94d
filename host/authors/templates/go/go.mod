module {{crate_name}}

go 1.25

require oncue v0.0.0

replace oncue => ./oncue
