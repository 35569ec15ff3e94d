module oncue

go 1.25
