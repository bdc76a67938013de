# bank: rendered from quorumkit.yaml; edit that instead, then `quorumkit init`.
# The project's name is in .env, as docker-compose 1.29 cannot read it from here.
# The image is built on this machine, once: quorumkit image build --dir .
x-node: &node
  image: quorumkit/node:1-geth1
  pull_policy: never
  user: "1000:1000"
  restart: unless-stopped
  read_only: true
  tmpfs:
    - /tmp
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  mem_limit: 1536m
  pids_limit: 512
  stop_grace_period: 75s
  healthcheck:
    test:
      - CMD
      - wget
      - -q
      - -O
      - '-'
      - http://127.0.0.1:9545/readyz
    interval: 10s
    timeout: 5s
    retries: 3
    start_period: 60s
  logging:
    driver: json-file
    options:
      max-size: 20m
      max-file: "5"
services:
  node1:
    <<: *node
    hostname: node1
    ports:
      - "127.0.0.1:8545:8545"
    volumes:
      - ./nodes/node1:/node
      - ./genesis.json:/genesis.json:ro
    networks:
      quorum:
        ipv4_address: 172.28.7.11
  node2:
    <<: *node
    hostname: node2
    ports:
      - "127.0.0.1:8546:8545"
    volumes:
      - ./nodes/node2:/node
      - ./genesis.json:/genesis.json:ro
    networks:
      quorum:
        ipv4_address: 172.28.7.12
  node3:
    <<: *node
    hostname: node3
    ports:
      - "127.0.0.1:8547:8545"
    volumes:
      - ./nodes/node3:/node
      - ./genesis.json:/genesis.json:ro
    networks:
      quorum:
        ipv4_address: 172.28.7.13
networks:
  quorum:
    ipam:
      config:
        - subnet: 172.28.7.0/24
