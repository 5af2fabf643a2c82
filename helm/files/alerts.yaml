# Prometheus alerts. tests/external/alerts/alerts_test.yaml tests when each one fires and when it does not.
groups:
  - name: redlockd
    rules:
      - alert: RedlockdQuorumLost
        expr: max by (cluster, namespace, job) (redlockd_nodes_voting - redlockd_nodes_required) < 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: No gateway of {{ $labels.job }} can grant a lock
          description: >-
            Every gateway sees fewer voting nodes than a majority. Acquires fail with 503 no_quorum. Leases that are held end
            with their TTL.
          runbook: >-
            GET /nodes says for every node whether it is down, refused or quarantined, and why. Start the nodes that are down.
            A quarantined node votes again after a few seconds if a majority of the others votes, otherwise after ready_in_ms.
      - alert: RedlockdQuorumAtRisk
        expr: min by (cluster, namespace, job) (redlockd_nodes_voting - redlockd_nodes_required and redlockd_nodes > 2) <= 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: If one more node fails, {{ $labels.job }} cannot grant locks
          description: At least one gateway sees a bare majority of voting nodes, or less.
          runbook: >-
            GET /nodes says which nodes do not vote, and why. Bring them back before you stop another one. If only one gateway
            reports this (redlockd_nodes_voting), look at that gateway's settings and network.
      - alert: RedlockdNodeQuarantinedTooLong
        expr: max by (cluster, namespace, job, node) (min_over_time(redlockd_node_quarantined[5m])) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.node }} of {{ $labels.job }} has been quarantined for more than 15 minutes
          description: >-
            {{ with printf "redlockd_node_waits_for{cluster=%q,namespace=%q,job=%q,node=%q}" $labels.cluster $labels.namespace $labels.job $labels.node | query }}Reason: {{ . | first | label "reason" }}.
            {{ end }}A quarantine takes a few seconds, or a little longer than max_ttl if too few of the other nodes vote. If it does
            not end, the node loses its data again and again, or its clock is set back.
          runbook: >-
            Look at the uptime and the log of the node (is it killed for lack of memory?), at its clock (is it set in steps?),
            and at clients that call FLUSHALL. With trust_persistence, appendonly yes, appendfsync always and io-threads 1, a restart
            needs no quarantine. To set trust_persistence, raise generation and run redlockd reconfigure.
            If max_ttl is above 15 minutes, give this alert more time.
      - alert: RedlockdNodeDown
        expr: max by (cluster, namespace, job, node) (redlockd_node_up) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: No gateway of {{ $labels.job }} can use node {{ $labels.node }}
          description: The node is unreachable from every gateway, or every gateway refuses it.
          runbook: GET /nodes says why. redlockd doctor says what to do.
      - alert: RedlockdNodeRefusesConnections
        expr: max by (cluster, namespace, job) (redlockd_findings{code="no_new_connection"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A gateway of {{ $labels.job }} cannot open new connections to a node
          description: The node votes only as long as the existing connections stay open. A gateway that restarts cannot use it.
          runbook: >-
            GET /nodes names the node and the cause, such as an expired certificate or a changed password. Fix it before you
            restart a gateway or a node.
      - alert: RedlockdNodeNearlyFull
        expr: max by (cluster, namespace, job) (redlockd_findings{code="nearly_full"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A node of {{ $labels.job }} uses 80 % of its memory
          description: When most nodes reach 90 % of maxmemory, acquires fail with 503 nodes_full.
          runbook: GET /nodes names the node. Raise its maxmemory, or store other data elsewhere.
      - alert: RedlockdClockOffset
        expr: max by (cluster, namespace, job, node) (abs(redlockd_node_clock_offset_seconds)) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of node {{ $labels.node }} of {{ $labels.job }} differs by {{ $value | humanizeDuration }}
          description: If it differs by more than clock_window (500 ms by default), the node refuses every acquire.
          runbook: Make sure that a time service runs on the node's host, and that it slews the clock by at most 0.5 % (maxslewrate 5000 in chrony) instead of stepping it.
      - alert: RedlockdSecondRounds
        expr: >-
          sum by (cluster, namespace, job) (rate(redlockd_acquire_second_rounds_total[5m]))
          / sum by (cluster, namespace, job) (rate(redlockd_acquire_rounds_total[5m])) > 0.2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | humanizePercentage }} of the rounds of {{ $labels.job }} are second rounds'
          description: >-
            Acquires need more than one round trip. Either the clocks of the nodes disagree, or many callers want the same
            lock at the same time.
          runbook: >-
            Look at redlockd_node_clock_offset_seconds. If the clocks agree, find the callers that get 423, and
            let them use wait=20s instead of trying again and again.
      - alert: RedlockdErrorBudgetFast
        # Waiters get many 423s, which would hide errors. So waits of over 5 s that end with one count as one request per 50 s.
        expr: >-
          (
            sum by (cluster, namespace, job) (rate(redlockd_http_requests_total{status=~"5..", route=~"/(locks|semaphores).*"}[5m]))
            / sum by (cluster, namespace, job) (
              rate(redlockd_http_requests_total{route=~"/(locks|semaphores).*"}[5m])
              or rate(redlockd_wait_duration_seconds_sum{outcome="locked"}[5m]) / 50
              - rate(redlockd_wait_duration_seconds_count{outcome="locked"}[5m])
              or rate(redlockd_wait_duration_seconds_bucket{outcome="locked", le=~"5|5.0"}[5m])
            ) > 14.4 * 0.001
          ) and (
            sum by (cluster, namespace, job) (rate(redlockd_http_requests_total{status=~"5..", route=~"/(locks|semaphores).*"}[1h]))
            / sum by (cluster, namespace, job) (
              rate(redlockd_http_requests_total{route=~"/(locks|semaphores).*"}[1h])
              or rate(redlockd_wait_duration_seconds_sum{outcome="locked"}[1h]) / 50
              - rate(redlockd_wait_duration_seconds_count{outcome="locked"}[1h])
              or rate(redlockd_wait_duration_seconds_bucket{outcome="locked", le=~"5|5.0"}[1h])
            ) > 14.4 * 0.001
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }} fails {{ $value | humanizePercentage }} of its requests'
          description: At this rate the errors of a month (one in a thousand) are used up in two days.
          runbook: >-
            redlockd_operations_total by outcome says what fails. no_quorum: see RedlockdQuorumLost. indeterminate: nodes are
            slow or lose answers, see redlockd_node_batch_duration_seconds and redlockd_node_faults_total. draining: endpoints
            are removed too late in a rollout, so raise drain_delay.
      - alert: RedlockdErrorBudgetSlow
        expr: >-
          (
            sum by (cluster, namespace, job) (rate(redlockd_http_requests_total{status=~"5..", route=~"/(locks|semaphores).*"}[30m]))
            / sum by (cluster, namespace, job) (
              rate(redlockd_http_requests_total{route=~"/(locks|semaphores).*"}[30m])
              or rate(redlockd_wait_duration_seconds_sum{outcome="locked"}[30m]) / 50
              - rate(redlockd_wait_duration_seconds_count{outcome="locked"}[30m])
              or rate(redlockd_wait_duration_seconds_bucket{outcome="locked", le=~"5|5.0"}[30m])
            ) > 6 * 0.001
          ) and (
            sum by (cluster, namespace, job) (rate(redlockd_http_requests_total{status=~"5..", route=~"/(locks|semaphores).*"}[6h]))
            / sum by (cluster, namespace, job) (
              rate(redlockd_http_requests_total{route=~"/(locks|semaphores).*"}[6h])
              or rate(redlockd_wait_duration_seconds_sum{outcome="locked"}[6h]) / 50
              - rate(redlockd_wait_duration_seconds_count{outcome="locked"}[6h])
              or rate(redlockd_wait_duration_seconds_bucket{outcome="locked", le=~"5|5.0"}[6h])
            ) > 6 * 0.001
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} has failed {{ $value | humanizePercentage }} of its requests for a while'
          description: At this rate the errors of a month (one in a thousand) are used up in five days.
          runbook: As for RedlockdErrorBudgetFast.
      - alert: RedlockdUnsafe
        # no_quorum has an alert of its own, and breaks no promise.
        expr: max by (cluster, namespace, job, code) (redlockd_findings{severity="unsafe", code!="no_quorum"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'The nodes of {{ $labels.job }} are unsafe: {{ $labels.code }}'
          description: Depending on the code, a lock could be granted twice, or nodes cannot vote.
          runbook: GET /nodes explains the problem and says what to do. So does redlockd doctor, with the settings of the gateway.
      - alert: RedlockdNoGateway
        expr: >-
          count by (cluster, namespace, job) (present_over_time(redlockd_build_info[1d]))
          unless count by (cluster, namespace, job) (redlockd_build_info)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Prometheus sees no gateway of {{ $labels.job }}
          description: There was one within the last day, and none answers now. Clients may not reach one either.
          runbook: >-
            Check that the pods run, and read their log: a wrong setting ends the start with an error message. Then check that no
            network policy keeps Prometheus from the metrics port.
      - alert: RedlockdTokensFileBroken
        expr: max by (cluster, namespace, job) (redlockd_tokens_stale) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The tokens file of {{ $labels.job }} has an error or admits no caller
          description: >-
            If the file has an error, its old content is in force, and a token that you removed still works. If it admits no
            caller, all its former callers are refused. A gateway that restarts may not start.
          runbook: The log of a gateway says what is wrong. Correct the file. Gateways reload it by themselves.
      - alert: RedlockdSigningKeysUnavailable
        # The gateway tries again every few seconds, so a restart of the issuer needs no alert.
        expr: max by (cluster, namespace, job) (redlockd_jwks_stale) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} cannot read the keys for JSON Web Tokens'
          description: >-
            The file or URL in jwks cannot be read, so the old keys are in force. Tokens signed with a withdrawn key still work,
            tokens signed with a new key do not, and a gateway that restarts knows no key at all. If the key set is empty, the
            old keys are revoked instead, and no token of that issuer works.
          runbook: >-
            The log of a gateway says why: the issuer does not answer, its certificate is not trusted, or the answer holds no
            keys. Network policies must let the gateways reach the issuer (networkPolicy.extraEgress in the chart).
      - alert: RedlockdCertificateFilesBroken
        expr: max by (cluster, namespace, job) (redlockd_tls_stale == 1 or redlockd_node_tls_stale == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} cannot use its new certificates'
          description: >-
            The certificate files of the gateways, or those for the nodes, were changed and cannot be used, so the old
            certificates are in force. They will expire, and a gateway that restarts will not start or not reach its nodes.
          runbook: The log of a gateway names the file and the error. Correct it. Gateways reload it by themselves.
      - alert: RedlockdCertificateExpires
        # Certificates are usually renewed weeks before they expire.
        expr: >-
          min by (cluster, namespace, job, file) (
            redlockd_tls_certificate_expiry_timestamp_seconds > 0 or redlockd_node_tls_certificate_expiry_timestamp_seconds > 0
          ) - time() < 2 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The certificate {{ with $labels.file }}in {{ . }} {{ end }}of {{ $labels.job }} expires in {{ $value | humanizeDuration }}
          description: >-
            {{ if $labels.file }}The gateways may then be unable to connect to the nodes.{{ else }}Clients will then refuse to
            connect to the gateways.{{ end }}
          runbook: >-
            Find out why it was not renewed: look at the secret, and at the Certificate if you use cert-manager. Gateways load a
            new one by themselves. If you use certificates that last less than two days, silence this alert.
      - alert: RedlockdTlsHandshakesFail
        # hung_up and timeout come from port scans and health checks of load balancers.
        expr: sum by (cluster, namespace, job, reason) (rate(redlockd_tls_refusals_total{reason!~"hung_up|timeout"}[5m])) > 0.2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'TLS handshakes with {{ $labels.job }} fail: {{ $labels.reason }}'
          description: >-
            Clients cannot connect, so their requests appear in no other metric. The certificates of the clients and those of the
            gateways do not match.
          runbook: >-
            expired, no_certificate, unknown_authority and bad_certificate: check the clients' certificates and
            tls_client_ca_file. refused_by_client: check the certificate of the gateways. protocol: a client speaks plain HTTP
            or an unsupported version of TLS. The log at level debug has each one.
      - alert: RedlockdCallersRefused
        expr: sum by (cluster, namespace, job, reason) (rate(redlockd_auth_refusals_total[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} refuses callers: {{ $labels.reason }}'
          description: For ten minutes, more than one request per second had no valid credential or no permission.
          runbook: >-
            The log of a gateway names an address and the reason once a second. The audit log has the forbidden requests. unknown_credential
            and jwt: after a rotation, clients still use the old token. no_credential: clients send no token, or it is a scan.
            forbidden: a permission is too narrow.
      - alert: RedlockdOverloaded
        expr: max by (cluster, namespace, job) (redlockd_overloaded) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} is overloaded'
          description: For two minutes, requests or TLS handshakes have queued for over a second, or requests have exceeded max_requests. Acquires time out.
          runbook: >-
            If redlockd_node_batch_duration_seconds has grown on all nodes, check their disks and the network. Otherwise
            run more gateways, or slow down the caller that the log names.
      - alert: RedlockdLimitsHit
        expr: sum by (cluster, namespace, job, limit) (rate(redlockd_limits_hit_total[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Clients of {{ $labels.job }} reach a limit: {{ $labels.limit }}'
          description: For ten minutes, more than one request or connection per second was refused.
          runbook: >-
            connections and requests: run more gateways, or raise max_connections and max_requests. Clients that open a new
            connection for each request cost the most. rate: a caller exceeds rate_limit, and the log names it. head,
            body and the timeouts: a client is broken or malicious.
      - alert: RedlockdAuditLogGaps
        expr: sum by (cluster, namespace, job) (increase(redlockd_audit_dropped_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: The audit log of {{ $labels.job }} has gaps
          description: The program that reads the standard output of a gateway was too slow or has stopped, and events were lost.
          runbook: Make sure that the log collector keeps up with the standard output of the gateways.
