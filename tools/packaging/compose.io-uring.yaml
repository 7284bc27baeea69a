# Lets the brokers of compose.yaml use io_uring, which container engines deny by default:
#
#   cd tools/packaging && docker compose -f compose.yaml -f compose.io-uring.yaml up -d
services:
  broker-1: &io-uring
    security_opt: ["seccomp=seccomp.json"]
  broker-2: *io-uring
  broker-3: *io-uring
