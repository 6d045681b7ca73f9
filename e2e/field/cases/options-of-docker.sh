# Flags of a container's command, with the program's name in front.
. "$LIB"
# rusd prints its usage in place of a JSON log line, as COMPAT.md says, so only the status and the phrase are compared.
start etcd --name=a; ended >outcome
head -n 1 outcome
grep -o "'etcd' is not a valid flag" log
