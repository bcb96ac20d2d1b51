# Makes the nodes of compose.yaml require tokens. deploy/README.md describes how to create the folder ./tokens.
#   docker compose --file compose.yaml --file compose.tokens.yaml up --build --detach --wait

x-tokens: &tokens
  environment:
    TOKENS_FILE: /etc/seats/tokens/tokens.toml
    # Without certificates, the nodes need a token of their own.
    PEER_TOKEN_FILE: /etc/seats/tokens/peer.token
  volumes: ["./tokens:/etc/seats/tokens:ro"]

services:
  seats-1: *tokens
  seats-2: *tokens
  seats-3: *tokens
