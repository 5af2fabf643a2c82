# promtool test rules tests/external/alerts/alerts_test.yaml
# Every alert of the chart: it fires when it should, not before its time, and nothing else fires beside it.
rule_files: [../../../helm/files/alerts.yaml]
evaluation_interval: 15s
tests:
  - name: all is well
    interval: 15s
    input_series:
      - {series: 'redlockd_nodes{job="r",pod="a"}', values: '5x1500'}
      - {series: 'redlockd_nodes_required{job="r",pod="a"}', values: '3x1500'}
      - {series: 'redlockd_nodes_voting{job="r",pod="a"}', values: '5x1500'}
      - {series: 'redlockd_node_up{job="r",pod="a",node="n1"}', values: '1x1500'}
      - {series: 'redlockd_node_quarantined{job="r",pod="a",node="n1"}', values: '0x1500'}
      - {series: 'redlockd_node_clock_offset_seconds{job="r",pod="a",node="n1"}', values: '-0.02x1500'}
      - {series: 'redlockd_acquire_rounds_total{job="r",pod="a"}', values: '0+1000x1500'}
      - {series: 'redlockd_acquire_second_rounds_total{job="r",pod="a"}', values: '0+10x1500'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="200"}', values: '0+10000x1500'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="503"}', values: '0+5x1500'}
      # A probe that says no is no failed request.
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/readyz",status="503"}', values: '0+10000x1500'}
      - {series: 'redlockd_findings{job="r",pod="a",severity="warning",code="one_host"}', values: '2x1500'}
      - {series: 'redlockd_tokens_stale{job="r",pod="a"}', values: '0x1500'}
      - {series: 'redlockd_jwks_stale{job="r",pod="a"}', values: '0x1500'}
      - {series: 'redlockd_tls_stale{job="r",pod="a"}', values: '0x1500'}
      - {series: 'redlockd_tls_certificate_expiry_timestamp_seconds{job="r",pod="a"}', values: '604800x1500'}
      - {series: 'redlockd_tls_certificate_expiry_timestamp_seconds{job="r",pod="b"}', values: '0x1500'}
      - {series: 'redlockd_node_tls_stale{job="r",pod="a"}', values: '0x1500'}
      - {series: 'redlockd_node_tls_certificate_expiry_timestamp_seconds{job="r",pod="a",file="node_tls_ca_file"}', values: '604800x1500'}
      - {series: 'redlockd_limits_hit_total{job="r",pod="a",limit="rate"}', values: '0+10x1500'}
      - {series: 'redlockd_auth_refusals_total{job="r",pod="a",reason="unknown_credential"}', values: '0+10x1500'}
      - {series: 'redlockd_tls_refusals_total{job="r",pod="a",reason="expired"}', values: '0+1x1500'}
      - {series: 'redlockd_tls_refusals_total{job="r",pod="a",reason="hung_up"}', values: '0+100x1500'}
      - {series: 'redlockd_audit_dropped_total{job="r",pod="a"}', values: '7x1500'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 20m}
      - {expr: ALERTS, eval_time: 6h}

  - name: one embedded node that votes is all there is, and not at risk
    interval: 15s
    input_series:
      - {series: 'redlockd_nodes{job="r"}', values: '1x40'}
      - {series: 'redlockd_nodes_required{job="r"}', values: '1x40'}
      - {series: 'redlockd_nodes_voting{job="r"}', values: '1x40'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 10m}

  - name: a majority is only just there for one gateway, then it is gone for all
    interval: 15s
    input_series:
      - {series: 'redlockd_nodes{job="r",pod="a"}', values: '5x80'}
      - {series: 'redlockd_nodes_required{job="r",pod="a"}', values: '3x80'}
      - {series: 'redlockd_nodes_voting{job="r",pod="a"}', values: '5x3 3x35 2x40'}
      # Another gateway sees more of them at first: for the risk the worst view counts, for the loss the best.
      - {series: 'redlockd_nodes{job="r",pod="b"}', values: '5x80'}
      - {series: 'redlockd_nodes_required{job="r",pod="b"}', values: '3x80'}
      - {series: 'redlockd_nodes_voting{job="r",pod="b"}', values: '5x3 4x35 2x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdQuorumAtRisk", alertstate="firing", job="r", severity="warning"}', value: 1}]
      - expr: ALERTS{alertname="RedlockdQuorumLost"}
        eval_time: 9m
      - expr: ALERTS
        eval_time: 11m
        exp_samples:
          - {labels: 'ALERTS{alertname="RedlockdQuorumLost", alertstate="firing", job="r", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdQuorumAtRisk", alertstate="firing", job="r", severity="warning"}', value: 1}

  - name: one gateway of two is cut off from the nodes
    interval: 15s
    input_series:
      - {series: 'redlockd_nodes{job="r",pod="a"}', values: '3x40'}
      - {series: 'redlockd_nodes_required{job="r",pod="a"}', values: '2x40'}
      - {series: 'redlockd_nodes_voting{job="r",pod="a"}', values: '0x40'}
      - {series: 'redlockd_nodes{job="r",pod="b"}', values: '3x40'}
      - {series: 'redlockd_nodes_required{job="r",pod="b"}', values: '2x40'}
      - {series: 'redlockd_nodes_voting{job="r",pod="b"}', values: '3x40'}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 8m
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdQuorumAtRisk", alertstate="firing", job="r", severity="warning"}', value: 1}]

  - name: one installation has no gateway any more
    interval: 15s
    input_series:
      - {series: 'redlockd_build_info{job="r",pod="a"}', values: '1x8 stale _x30'}
      - {series: 'redlockd_build_info{job="other",pod="a"}', values: '1x40'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 2m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3m}
      - expr: ALERTS
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdNoGateway", alertstate="firing", job="r", severity="critical"}', value: 1}]

  - name: a node is down and another is quarantined for long, by what all gateways see
    interval: 15s
    input_series:
      - {series: 'redlockd_node_up{job="r",pod="a",node="n1"}', values: '0x100'}
      - {series: 'redlockd_node_up{job="r",pod="b",node="n1"}', values: '0x100'}
      # Only one gateway can't reach this one.
      - {series: 'redlockd_node_up{job="r",pod="a",node="n2"}', values: '0x100'}
      - {series: 'redlockd_node_up{job="r",pod="b",node="n2"}', values: '1x100'}
      - {series: 'redlockd_node_quarantined{job="r",pod="a",node="n3"}', values: '1x100'}
      # An ordinary quarantine.
      - {series: 'redlockd_node_quarantined{job="r",pod="a",node="n4"}', values: '1x22 0x80'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdNodeDown", alertstate="firing", job="r", node="n1", severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing", alertname="RedlockdNodeQuarantinedTooLong"}
        eval_time: 16m
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdNodeQuarantinedTooLong", alertstate="firing", job="r", node="n3", severity="warning"}', value: 1}]

  - name: a clock is behind, rounds are repeated, something is unsafe
    interval: 15s
    input_series:
      - {series: 'redlockd_node_clock_offset_seconds{job="r",pod="a",node="n1"}', values: '-0.3x100'}
      - {series: 'redlockd_acquire_rounds_total{job="r",pod="a"}', values: '0+1000x100'}
      - {series: 'redlockd_acquire_second_rounds_total{job="r",pod="a"}', values: '0+300x100'}
      - {series: 'redlockd_findings{job="r",pod="a",severity="unsafe",code="same_server"}', values: '1x100'}
      - {series: 'redlockd_findings{job="r",pod="a",severity="unsafe",code="no_quorum"}', values: '1x100'}
      - {series: 'redlockd_tokens_stale{job="r",pod="a"}', values: '1x100'}
      - {series: 'redlockd_jwks_stale{job="r",pod="a"}', values: '1x100'}
      - {series: 'redlockd_tls_stale{job="r",pod="a"}', values: '1x100'}
      - {series: 'redlockd_limits_hit_total{job="r",pod="a",limit="rate"}', values: '0+600x100'}
      - {series: 'redlockd_auth_refusals_total{job="r",pod="a",reason="unknown_credential"}', values: '0+600x100'}
      - {series: 'redlockd_tls_refusals_total{job="r",pod="a",reason="expired"}', values: '0+60x100'}
      - {series: 'redlockd_audit_dropped_total{job="r",pod="a"}', values: '0x20 5x80'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - {labels: 'ALERTS{alertname="RedlockdClockOffset", alertstate="firing", job="r", node="n1", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdSecondRounds", alertstate="firing", job="r", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdUnsafe", alertstate="firing", code="same_server", job="r", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdTokensFileBroken", alertstate="firing", job="r", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdSigningKeysUnavailable", alertstate="firing", job="r", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdCertificateFilesBroken", alertstate="firing", job="r", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdTlsHandshakesFail", alertstate="firing", job="r", reason="expired", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdCallersRefused", alertstate="firing", job="r", reason="unknown_credential", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdLimitsHit", alertstate="firing", job="r", limit="rate", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdAuditLogGaps", alertstate="firing", job="r", severity="warning"}', value: 1}

  - name: an overload that lasts, after a brief one
    interval: 15s
    input_series:
      - {series: 'redlockd_overloaded{job="r",pod="a"}', values: '1x3 0x7 1x20'}
      - {series: 'redlockd_overloaded{job="r",pod="b"}', values: '0x32'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="RedlockdOverloaded", alertstate="firing", job="r", severity="warning"}', value: 1}

  - name: two in a hundred requests fail
    interval: 15s
    input_series:
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="200"}', values: '0+980x300'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/semaphores/{key}",status="503"}', values: '0+20x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdErrorBudgetFast", alertstate="firing", job="r", severity="critical"}', value: 1}]

  - name: one in a hundred fails for hours
    interval: 15s
    input_series:
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="200"}', values: '0+990x300'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="503"}', values: '0+5x300'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/semaphores/{key}",status="503"}', values: '0+5x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdErrorBudgetSlow", alertstate="firing", job="r", severity="warning"}', value: 1}]

  # 300 waiters in requests of 5 s count as 90 requests in each interval.
  - name: two in a hundred fail, beside many short requests of waiters
    interval: 15s
    input_series:
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="200"}', values: '0+400x300'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="423"}', values: '0+900x300'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="503"}', values: '0+10x300'}
      - {series: 'redlockd_wait_duration_seconds_count{job="r",pod="a",outcome="locked"}', values: '0+900x300'}
      - {series: 'redlockd_wait_duration_seconds_sum{job="r",pod="a",outcome="locked"}', values: '0+4500x300'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdErrorBudgetFast", alertstate="firing", job="r", severity="critical"}', value: 1}]

  - name: one in a hundred fails for hours, beside many short requests of waiters
    interval: 15s
    input_series:
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="200"}', values: '0+405x300'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="423"}', values: '0+900x300'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="503"}', values: '0+5x300'}
      - {series: 'redlockd_wait_duration_seconds_count{job="r",pod="a",outcome="locked"}', values: '0+900x300'}
      - {series: 'redlockd_wait_duration_seconds_sum{job="r",pod="a",outcome="locked"}', values: '0+4500x300'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdErrorBudgetSlow", alertstate="firing", job="r", severity="warning"}', value: 1}]

  - name: rare errors, where nearly all callers wait (job w), wait for a second (job s) or only try (job t)
    interval: 15s
    input_series:
      - {series: 'redlockd_http_requests_total{job="w",pod="a",route="/locks/{key}",status="200"}', values: '0+3x300'}
      - {series: 'redlockd_http_requests_total{job="w",pod="a",route="/locks/{key}",status="423"}', values: '0+3000x300'}
      - {series: 'redlockd_http_requests_total{job="w",pod="a",route="/locks/{key}",status="503"}', values: '0+1x300'}
      - {series: 'redlockd_wait_duration_seconds_count{job="w",pod="a",outcome="locked"}', values: '0+3000x300'}
      - {series: 'redlockd_wait_duration_seconds_sum{job="w",pod="a",outcome="locked"}', values: '0+15000x300'}
      - {series: 'redlockd_http_requests_total{job="s",pod="a",route="/locks/{key}",status="423"}', values: '0+300x300'}
      - {series: 'redlockd_http_requests_total{job="s",pod="a",route="/locks/{key}",status="503"}', values: '0+1x300'}
      - {series: 'redlockd_wait_duration_seconds_bucket{job="s",pod="a",outcome="locked",le="5"}', values: '0+300x300'}
      - {series: 'redlockd_wait_duration_seconds_count{job="s",pod="a",outcome="locked"}', values: '0+300x300'}
      - {series: 'redlockd_wait_duration_seconds_sum{job="s",pod="a",outcome="locked"}', values: '0+300x300'}
      - {series: 'redlockd_http_requests_total{job="t",pod="a",route="/locks/{key}",status="200"}', values: '0+3x300'}
      - {series: 'redlockd_http_requests_total{job="t",pod="a",route="/locks/{key}",status="423"}', values: '0+300x300'}
      - {series: 'redlockd_http_requests_total{job="t",pod="a",route="/locks/{key}",status="503"}', values: '0+1x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1h}

  - name: a certificate that nobody renews
    interval: 1m
    input_series:
      - {series: 'redlockd_tls_certificate_expiry_timestamp_seconds{job="r",pod="a"}', values: '180000x1500'}
      - {series: 'redlockd_tls_certificate_expiry_timestamp_seconds{job="r",pod="b"}', values: '604800x1500'}
    promql_expr_test:
      # Two days before the end are at 7200 s.
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4h
        exp_samples: [{labels: 'ALERTS{alertname="RedlockdCertificateExpires", alertstate="firing", job="r", severity="warning"}', value: 1}]

  - name: the client certificate for the nodes expires, and its replacement is broken
    interval: 1m
    input_series:
      - {series: 'redlockd_tls_stale{job="r",pod="a"}', values: '0x300'}
      - {series: 'redlockd_node_tls_stale{job="r",pod="a"}', values: '0x150 1x150'}
      - {series: 'redlockd_tls_certificate_expiry_timestamp_seconds{job="r",pod="a"}', values: '604800x300'}
      - {series: 'redlockd_node_tls_certificate_expiry_timestamp_seconds{job="r",pod="a",file="node_tls_ca_file"}', values: '604800x300'}
      - {series: 'redlockd_node_tls_certificate_expiry_timestamp_seconds{job="r",pod="a",file="node_tls_cert_file"}', values: '180000x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4h
        exp_samples:
          - {labels: 'ALERTS{alertname="RedlockdCertificateExpires", alertstate="firing", file="node_tls_cert_file", job="r", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdCertificateFilesBroken", alertstate="firing", job="r", severity="warning"}', value: 1}

  - name: counters that stay at 0 are no failure
    interval: 15s
    input_series:
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="200"}', values: '0x120'}
      - {series: 'redlockd_http_requests_total{job="r",pod="a",route="/locks/{key}",status="503"}', values: '0x120'}
      - {series: 'redlockd_limits_hit_total{job="r",pod="a",limit="rate"}', values: '0x120'}
      - {series: 'redlockd_auth_refusals_total{job="r",pod="a",reason="jwt"}', values: '0x120'}
      - {series: 'redlockd_tls_refusals_total{job="r",pod="a",reason="expired"}', values: '0x120'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m}

  - name: a healthy cluster hides neither a failed one nor one without gateways
    interval: 1m
    input_series:
      - {series: 'redlockd_nodes_required{cluster="eu",job="r"}', values: '2x30'}
      - {series: 'redlockd_nodes_required{cluster="us",job="r"}', values: '2x30'}
      - {series: 'redlockd_nodes_voting{cluster="eu",job="r"}', values: '1x30'}
      - {series: 'redlockd_nodes_voting{cluster="us",job="r"}', values: '3x30'}
      - {series: 'redlockd_node_up{cluster="eu",job="r",node="a"}', values: '0x30'}
      - {series: 'redlockd_node_up{cluster="us",job="r",node="a"}', values: '1x30'}
      - {series: 'redlockd_build_info{cluster="us",job="r"}', values: '1x30'}
      - {series: 'redlockd_build_info{cluster="asia",job="r"}', values: '1 1 stale'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="RedlockdQuorumLost", alertstate="firing", cluster="eu", job="r", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdNodeDown", alertstate="firing", cluster="eu", job="r", node="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="RedlockdNoGateway", alertstate="firing", cluster="asia", job="r", severity="critical"}', value: 1}

  - name: a node is nearly full
    interval: 1m
    input_series:
      - {series: 'redlockd_findings{job="r",severity="warning",code="nearly_full"}', values: '1x10'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - {labels: 'ALERTS{alertname="RedlockdNodeNearlyFull", alertstate="firing", job="r", severity="warning"}', value: 1}

  - name: one node accepts no new connection for a moment, and another one for good
    interval: 1m
    input_series:
      - {series: 'redlockd_findings{job="brief",severity="warning",code="no_new_connection"}', values: '1x3 stale'}
      - {series: 'redlockd_findings{job="r",severity="warning",code="no_new_connection"}', values: '1x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: ALERTS
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="RedlockdNodeRefusesConnections", alertstate="firing", job="r", severity="warning"}', value: 1}
