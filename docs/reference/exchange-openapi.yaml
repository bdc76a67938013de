openapi: 3.1.0
info:
  title: Quorumkit exchange
  version: "1"
  description: >
    Messages of nodes that generate their own keys and agree on a genesis. Requests are authenticated by their header
    before their body is read. Both bodies are encrypted with XChaCha20-Poly1305 and keys derived from the join secret;
    the schemas describe the plain text. See docs/how-to/several-machines.md.
paths:
  /v1/pull:
    post:
      summary: Sends the own document and requests those of other nodes
      security: [{ joinSecret: [] }]
      requestBody:
        required: true
        description: A PullRequest, sealed. At most 65536 bytes, with a Content-Length, within 5 seconds.
        content:
          application/octet-stream:
            schema: { type: string, format: binary, contentEncoding: sealed PullRequest }
      responses:
        "200":
          description: A PullAnswer, sealed. Delayed by up to `wait` seconds until it is complete.
          headers:
            Quorumkit-Answer: { $ref: "#/components/headers/QuorumkitAnswer" }
          content:
            application/octet-stream:
              schema: { type: string, format: binary, contentEncoding: sealed PullAnswer }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Refused" }
        "403": { $ref: "#/components/responses/Refused" }
        "404": { $ref: "#/components/responses/Refused" }
        "405": { $ref: "#/components/responses/Refused" }
        "408": { $ref: "#/components/responses/Refused" }
        "409": { $ref: "#/components/responses/Refused" }
        "413": { $ref: "#/components/responses/Refused" }
        "421": { $ref: "#/components/responses/Refused" }
        "422": { $ref: "#/components/responses/Refused" }
        "429": { $ref: "#/components/responses/Refused" }
  /v1/join:
    post:
      summary: Asks the validator that issued an invitation for the settings, or redeems the invitation
      description: Sealed like /v1/pull, but with the invitation's secret in place of the join secret.
      security: [{ joinSecret: [] }]
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema: { type: string, format: binary, contentEncoding: sealed JoinRequest }
      responses:
        "200":
          description: A JoinAnswer, sealed.
          headers:
            Quorumkit-Answer: { $ref: "#/components/headers/QuorumkitAnswer" }
          content:
            application/octet-stream:
              schema: { type: string, format: binary, contentEncoding: sealed JoinAnswer }
        4XX: { $ref: "#/components/responses/Refused" }
  /v1/state:
    post:
      summary: Requests a part of genesis.state, the exported state that the network began with
      security: [{ joinSecret: [] }]
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema: { type: string, format: binary, contentEncoding: sealed StateRequest }
      responses:
        "200":
          description: A StateAnswer, sealed.
          headers:
            Quorumkit-Answer: { $ref: "#/components/headers/QuorumkitAnswer" }
          content:
            application/octet-stream:
              schema: { type: string, format: binary, contentEncoding: sealed StateAnswer }
        4XX: { $ref: "#/components/responses/Refused" }
components:
  securitySchemes:
    joinSecret:
      type: apiKey
      in: header
      name: Authorization
      description: >
        `Quorumkit v=1 key=KEY_ID time=MILLISECONDS nonce=NONCE body=SHA256 mac=MAC`; MAC is HMAC-SHA256 over the lines
        `1`, method, path, time, nonce, body.
  headers:
    QuorumkitAnswer:
      description: HMAC-SHA256 over the lines `1`, status, the request's nonce, SHA-256 of the body; in hex.
      schema: { type: string, pattern: "^[0-9a-f]{64}$" }
  responses:
    Refused:
      description: >
        An ErrorAnswer: encrypted, with a Quorumkit-Answer header, if the request proved the join secret; else plain
        JSON.
      content:
        application/json:
          schema: { $ref: "#/components/schemas/ErrorAnswer" }
  schemas:
    PullRequest:
      type: object
      additionalProperties: false
      required: [sender, to, terms, stage]
      properties:
        sender: { $ref: "#/components/schemas/Signed", description: The sender's own Document. }
        to: { type: integer, minimum: 1, maximum: 2000, description: The ordinal of the receiving node. }
        terms:
          type: object
          description: >
            The sender's shared settings, to name differences. The entry `welcomes` is the digest of its welcomes, and
            tells that it can read the last four fields of PullAnswer, which earlier releases refuse.
          additionalProperties: { type: [integer, string] }
        stage: { enum: [documents, reports, commitments, members] }
        want: { type: array, items: { type: integer, minimum: 1, maximum: 2000 }, default: [] }
        genesis: { type: [string, "null"], pattern: "^[0-9a-f]{64}$", description: The genesis that the sender computed. }
        wait: { type: number, minimum: 0, maximum: 20, default: 0, description: Seconds. }
        membership: { type: string, default: "", description: Digest of the changes since the genesis was agreed. }
        take_in: { type: boolean, default: false, description: Whether the raft cluster must add the sender's client. }
        welcome: { $ref: "#/components/schemas/Signed", description: The sender's Welcome; only after `not_invited`. }
    PullAnswer:
      type: object
      additionalProperties: false
      required: [sender]
      properties:
        sender: { $ref: "#/components/schemas/Signed", description: The answering node's own Document. }
        documents: { type: array, items: { $ref: "#/components/schemas/Signed" } }
        reports: { type: array, items: { $ref: "#/components/schemas/Report" } }
        commitments: { type: array, items: { $ref: "#/components/schemas/Signed" } }
        admissions:
          type: array
          maxItems: 20000
          items: { $ref: "#/components/schemas/Signed" }
          description: In the order in which they took effect, and then those that have not yet.
        locked: { type: boolean }
        membership: { type: string }
        taken_in: { type: [string, "null"], description: What the raft cluster returned for the sender's client. }
        welcomes: { type: array, items: { $ref: "#/components/schemas/Signed" }, description: If the digests differ. }
        validators:
          type: object
          description: The ordinals of the chain's validators by enode key, for a node that has no chain yet.
          additionalProperties: { type: integer }
        redeeming: { type: boolean, description: Whether the node is about to give out the next ordinal. }
        rotations: { type: boolean, description: Whether the node understands rotations and generations of keys. }
        links: { type: boolean, description: "Whether the node can dial a link, if the request has the term `links`." }
        open_ports:
          type: object
          description: Whether the node could connect to each of the sender's ports in the term `connect_back`.
          additionalProperties: { type: boolean }
    JoinRequest:
      type: object
      additionalProperties: false
      properties:
        enode_key: { type: [string, "null"], description: The node's key if it has one, to repeat a redemption. }
        document: { $ref: "#/components/schemas/Signed", description: The node's Document; it redeems the invitation. }
    StateRequest:
      type: object
      additionalProperties: false
      required: [offset]
      properties:
        offset: { type: integer, minimum: 0, description: The first byte of the part. }
    StateAnswer:
      type: object
      additionalProperties: false
      required: [size, data]
      properties:
        size: { type: integer, description: Size of the whole file in bytes; 0 if the node does not have it. }
        data: { type: string, description: "The next 2 MiB or the rest, in base64." }
    JoinAnswer:
      type: object
      additionalProperties: false
      required: [text, signature]
      properties:
        text: { type: string, description: JoinDetails as JSON. }
        signature: { type: string, description: As in Signed, by the invitation's issuer; KIND is `join answer 1`. }
    JoinDetails:
      type: object
      additionalProperties: false
      required: [name, ordinal, spec]
      properties:
        name: { type: string }
        ordinal: { type: integer }
        spec: { type: string, description: The shared settings, as YAML. }
        replaces: { type: boolean, description: Whether the node replaces a lost one. }
        secret: { type: [string, "null"], description: The join secret in base64; only after the redemption. }
        lock: { type: [object, "null"], description: The issuer's lock.json; only after the redemption. }
        members: { type: [object, "null"], description: The issuer's members.json; only after the redemption. }
    Welcome:
      description: A validator's statement that a node is a member, and has this name.
      type: object
      additionalProperties: false
      required: [genesis, ordinal, enode_key, by]
      properties:
        format: { const: 1 }
        genesis: { type: string, pattern: "^[0-9a-f]{64}$" }
        ordinal: { type: integer, minimum: 1, maximum: 2000 }
        enode_key: { type: string, pattern: "^[0-9a-f]{128}$" }
        name: { type: string, description: Missing for a node that joined with the join secret. }
        by: { type: string, pattern: "^[0-9a-f]{128}$", description: The enode key of the signing validator. }
    Signed:
      type: object
      additionalProperties: false
      required: [text, signature]
      properties:
        text: { type: string, maxLength: 3000, description: Canonical JSON of one of the signed messages. }
        signature:
          type: string
          description: >
            secp256k1 (DER, hex) over SHA-256 of `quorumkit KIND`, a line feed, and the text; KIND is `document 1`,
            `commitment 1`, `admission 2` or `welcome 1`.
    Document:
      description: Public identity and addresses of a node.
      type: object
      additionalProperties: false
      required: [format, ordinal, revision, host, p2p_port, exchange_port, enode_key, account, chain_id, spec]
      properties:
        format: { const: 1 }
        ordinal: { type: integer, minimum: 1, maximum: 2000 }
        revision:
          type: integer
          minimum: 1
          maximum: 4102444800000
          description: Milliseconds since 1970. The latest document of an identity counts; at most 60000 ahead of the reader's clock.
        host: { type: string, description: A name or a literal address. }
        p2p_port: { type: integer }
        exchange_port: { type: integer }
        enode_key: { type: string, pattern: "^[0-9a-f]{128}$" }
        account: { type: string, pattern: "^0x[0-9a-fA-F]{40}$" }
        tm_key: { type: string, description: The transaction manager's public key in base64. }
        tm_url: { type: string, description: URL for the other transaction managers. }
        raft_port: { type: integer, description: Port of raft's messages. }
        further_ports:
          type: object
          description: Ports of further programs, by name.
          minProperties: 1
          maxProperties: 8
          propertyNames: { pattern: "^[a-z][a-z0-9-]{0,19}$" }
          additionalProperties: { type: integer, minimum: 1, maximum: 65535 }
        further_keys:
          type: object
          description: Public keys of further programs in hex, by name; 32 to 64 bytes each.
          minProperties: 1
          maxProperties: 4
          additionalProperties: { type: string, pattern: "^([0-9a-f]{2}){32,64}$" }
        key_proofs:
          type: object
          description: >
            By the names of `further_keys`, the signature (ed25519, hex) of `quorumkit further key 1`, a line feed and
            `enode_key` with that key. Optional, for compatibility with earlier releases.
          additionalProperties: { type: string }
        generation: { type: integer, minimum: 1, description: A higher number replaces the other keys of a nodekey. }
        chain_id: { type: integer }
        spec: { type: string, pattern: "^[0-9a-f]{64}$", description: Digest of the shared settings. }
    Admission:
      description: >
        One validator's approval of a new identity for an ordinal. More than half of the current validators must sign.
        With format 3 and the KIND `rotation 1`, the old key signs it alone.
      type: object
      additionalProperties: false
      required: [format, genesis, ordinal, old, enode_key, revision, by]
      properties:
        format: { enum: [2, 3] }
        genesis: { type: string, pattern: "^[0-9a-f]{64}$" }
        ordinal: { type: integer, minimum: 1, maximum: 2000 }
        old: { type: string, pattern: "^[0-9a-f]{128}$", description: The enode key that is replaced. }
        enode_key: { type: string, pattern: "^[0-9a-f]{128}$", description: The new enode key. }
        revision: { type: integer, minimum: 1, maximum: 4102444800000 }
        by: { type: string, pattern: "^[0-9a-f]{128}$", description: The enode key of the signing validator. }
    Report:
      type: object
      additionalProperties: false
      required: [ordinal, version, genesis, fields]
      properties:
        ordinal: { type: integer }
        version: { type: integer, description: Milliseconds since 1970; a later one replaces an earlier. }
        genesis: { type: string, description: SHA-256 of genesis.json. }
        fields: { type: object, additionalProperties: { type: string }, description: A short digest of each field. }
    ErrorAnswer:
      type: object
      required: [error, message]
      properties:
        error:
          enum:
            - rubbish
            - wrong_secret
            - tampered
            - clock
            - replay
            - too_large
            - too_slow
            - too_many
            - misdirected
            - format
            - signature
            - chain_id
            - spec
            - ordinal_taken
            - identity_changed
            - shared_key
            - replaced
            - not_admitted
            - not_invited
            - invitation
            - expelled
        message: { type: string }
        hint: { type: [string, "null"] }
        seconds_ahead: { type: integer, description: "With `clock`: how far the asker's clock is ahead." }
        old_keys: { type: array, items: { type: string }, description: "With `replaced`: the asker's replaced keys." }
