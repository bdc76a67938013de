# Alerts for Prometheus, based on the metrics of the node programs (/metrics). tests/unit/platforms/test_monitoring.py triggers
# each alert with promtool, and tests/network/test_alerts.py and test_problems.py do so with real faults.
groups:
  - name: quorumkit
    rules:
      - alert: QuorumkitNoBlocks
        # Both times are from the node's clock. The period for empty blocks is added if the network has one.
        expr: |
          min by (network) (
            quorumkit_clock_seconds - on (instance, network) group_right () quorumkit_block_seen_timestamp_seconds
          ) > 5 * max by (network) (quorumkit_block_period_seconds) + (
            max by (network) (quorumkit_empty_block_period_seconds) or 0 * max by (network) (quorumkit_block_period_seconds)
          )
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.network }} makes no blocks'
          description: No node has seen a block for {{ $value | humanizeDuration }}. `quorumkit status` names what it waits for.

      - alert: QuorumkitValidatorAbsent
        expr: max by (network, member) (quorumkit_problem{code="validator_absent"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ or $labels.member "a validator" }} of {{ $labels.network }} cannot vote'
          description: One validator fewer may fail, so restart no other one now. `quorumkit status` says why.

      - alert: QuorumkitDecisionWaits
        expr: quorumkit_problem{code="decision_waits"}
        for: 1m
        labels: {severity: info}
        annotations:
          summary: 'a decision of {{ $labels.network }} waits for the operator of {{ $labels.node }}'
          description: '`quorumkit votes` shows it, and how to approve or decline it.'

      - alert: QuorumkitBackupMissing
        expr: quorumkit_problem{code=~"backup_failed|backup_overdue"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'the scheduled backup of {{ $labels.node }} of {{ $labels.network }} has not arrived'
          description: '`quorumkit status` says why.'

      - alert: QuorumkitProblem
        # All problems with which `quorumkit check` fails, except those that have an alert of their own.
        expr: |
          quorumkit_problem{
            severity="error", code!~"not_ready|validator_absent|no_quorum|fork|behind|private|clock|certificate|backup_.*"
          }
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} of {{ $labels.network }} has the problem {{ $labels.code }}'
          description: '`quorumkit status` describes it, and says what to do.'

      - alert: QuorumkitFork
        # Compares the hashes of a block that all nodes have, whose number ends in 00. The newest blocks of a Clique
        # chain are not compared, as they may still be replaced. A member's node also compares its chain with the others'.
        expr: |
          max by (network) (quorumkit_problem{code="fork"})
          or max by (network) (quorumkit_checkpoint_hash) != min by (network) (quorumkit_checkpoint_hash)
            and on (network) max by (network) (quorumkit_checkpoint_number) == min by (network) (quorumkit_checkpoint_number)
            unless on (network) quorumkit_build_info{consensus="clique"}
        labels: {severity: critical}
        annotations:
          summary: 'nodes of {{ $labels.network }} have different blocks at one height'
          description: Stop sending to it, and compare the nodes' blocks at their last common hundred.

      - alert: QuorumkitTooFewPeers
        expr: |
          (quorumkit_peers{role="validator"} + 1) < quorumkit_quorum{role="validator"}
          or on (network, node) quorumkit_problem{code="no_quorum"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.node }} of {{ $labels.network }} reaches too few others for blocks to go on'
          description: '`quorumkit status` names the validators that are missing.'

      - alert: QuorumkitValidatorMissesTurns
        expr: max by (network, of) (increase(quorumkit_missed_turns_total[10m])) > 2
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.of }} of {{ $labels.network }} does not propose blocks when it is its turn'
          description: Each turn that it misses delays a block. It is down, slow or cut off.

      - alert: QuorumkitProposalRejected
        expr: increase(quorumkit_rejected_proposals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} of {{ $labels.network }} voted against a proposed block'
          description: The clock or client of the proposer or of this node is wrong, or the proposer misbehaves. `quorumkit status --json` has the reason (`rejected_because`).

      - alert: QuorumkitNodeNotReady
        expr: quorumkit_node_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} of {{ $labels.network }} has been out of sync with its peers for 5 minutes'
          description: '`quorumkit status` says why.'

      - alert: QuorumkitNodeGone
        # A node that is no target any more is reported for 10 minutes. A target that is down is reported for a week.
        expr: |
          (quorumkit_node_ready offset 10m or last_over_time(quorumkit_node_ready[7d]) and on (job, instance) up == 0)
          unless on (network, node) quorumkit_node_ready
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} of {{ $labels.network }} reports nothing any more'
          description: Its node program does not run, or cannot be reached.

      - alert: QuorumkitNodeBehind
        expr: |
          max by (network) (quorumkit_block_number) - on (network) group_right () quorumkit_block_number > 20
          or on (network, node) quorumkit_problem{code="behind"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} of {{ $labels.network }} is more than 20 blocks behind'
          description: It does not catch up. Look at its log, its disk and its processor.

      - alert: QuorumkitPrivateContractStopped
        expr: quorumkit_stopped_private_contracts
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'a private contract of {{ $labels.network }} is stopped on {{ $labels.node }}'
          description: Its state at block {{ $value }} differs from another party's. `quorumkit check` names the contract and the party.

      - alert: QuorumkitPrivateTransactionsBehind
        # The second condition is for transactions that wait on a chain with few blocks. It leaves out the problems
        # that have an alert of their own.
        expr: |
          quorumkit_block_number - quorumkit_private_block > 20
          or quorumkit_block_number - quorumkit_private_block
            and on (network, node) quorumkit_problem{code="private"}
            unless on (network, node) quorumkit_stopped_private_contracts
            unless on (network, node) quorumkit_private_catching_up + quorumkit_private_not_compared > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'private transactions of {{ $labels.node }} of {{ $labels.network }} are {{ $value }} blocks behind'
          description: Calls of private contracts read old values there. `quorumkit status` says why.

      - alert: QuorumkitPrivateTransactionsIncomplete
        expr: quorumkit_private_catching_up + quorumkit_private_not_compared > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} of {{ $labels.network }} may lack private transactions'
          description: It still fetches them from other members, or cannot compare with a member. `quorumkit status` says why.

      - alert: QuorumkitClientRestarts
        expr: increase(quorumkit_client_restarts_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: 'the client of {{ $labels.node }} of {{ $labels.network }} keeps exiting'
          description: '`quorumkit status` shows its last error.'

      - alert: QuorumkitDiskFills
        # A node knows only its own growth. The second condition is for a disk that other programs fill too.
        expr: |
          quorumkit_disk_days_left < 14 or (
            predict_linear(quorumkit_disk_free_bytes[1d], 14 * 24 * 3600) < 0
              and quorumkit_disk_free_bytes < 0.25 * quorumkit_disk_size_bytes
          )
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'the disk of {{ $labels.node }} of {{ $labels.network }} is full within two weeks'
          description: A client ends itself when little room is left. Enlarge the disk (docs/how-to/disks.md).

      - alert: QuorumkitClockOff
        # A Prometheus on the node's machine has the same clock, so the node's comparison with the chain counts too.
        expr: |
          abs(quorumkit_clock_seconds - timestamp(quorumkit_clock_seconds)) > 5
          or on (network, instance) abs(quorumkit_clock_ahead_seconds) and on (network, node) quorumkit_problem{code="clock"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'a clock in {{ $labels.network }} is off by {{ $value | humanizeDuration }}'
          description: That of {{ $labels.instance }}, against Prometheus' own or the chain's time. Have all machines follow NTP.

      - alert: QuorumkitCertificateEnds
        expr: |
          (quorumkit_certificate_expiry_timestamp_seconds or quorumkit_rpc_certificate_expiry_timestamp_seconds)
            - time() < 14 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: 'a certificate of {{ $labels.node }} of {{ $labels.network }} ends in {{ $value | humanizeDuration }}'
          description: Put the new one in its place before others refuse it. That of the exchange needs a restart.
