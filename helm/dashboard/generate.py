#!/usr/bin/env python3
"""Prints the Grafana dashboard of redlockd, which the chart holds as files/dashboard.json.

    pip install grafana-foundation-sdk==1769699998!10.1.0
    helm/dashboard/generate.py > helm/files/dashboard.json
"""
from grafana_foundation_sdk.builders import dashboard, prometheus, stat, timeseries
from grafana_foundation_sdk.builders.common import ReduceDataOptions, VizLegendOptions
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models.common import LegendDisplayMode, LegendPlacement
from grafana_foundation_sdk.models.dashboard import DataSourceRef, Threshold, ThresholdsMode, VariableRefresh, VariableSort

SOURCE = DataSourceRef(type_val="prometheus", uid="${datasource}")
# All panels show the gateways of one cluster and namespace.
CLUSTER = 'cluster=~"$cluster"'
NAMESPACE = f'{CLUSTER}, namespace=~"$namespace"'
# The choice for gateways without such a label. As a regular expression, it matches the empty string.
NONE = "(none)?"
JOB = f'{NAMESPACE}, job=~"$job"'
LOCKS = f'{JOB}, route=~"/(locks|semaphores).*"'
WRITES = f'{LOCKS}, method!="GET"'
GATEWAYS = f"count(redlockd_build_info{{{JOB}}})"
# Unlike vector(0), this is absent while no gateway is scraped.
OR_ZERO = f"or on () 0 * {GATEWAYS}"


def query(expression, legend="", instant=False):
    made = prometheus.Dataquery().expr(expression).legend_format(legend).datasource(SOURCE)
    if "$__rate_interval" in expression:
        # Grafana takes four times this step as the window, which suits scrapes once a minute.
        made = made.interval("1m")
    return made.instant() if instant else made.range()


def steps(*pairs):
    """Each colour applies from its value upwards. The first one is also that of missing data."""
    thresholds = [Threshold(value=value, color=color) for value, color in pairs]
    return dashboard.ThresholdsConfig().mode(ThresholdsMode.ABSOLUTE).steps(thresholds)


def number(title, description, expression, unit, thresholds, legend="", span=4):
    return (
        stat.Panel()
        .title(title)
        .description(description)
        .datasource(SOURCE)
        .with_target(query(expression, legend, instant=True))
        .reduce_options(ReduceDataOptions().calcs(["lastNotNull"]))
        .unit(unit)
        .thresholds(thresholds)
        .height(5)
        .span(span)
    )


def lines(title, description, unit, *queries):
    panel = timeseries.Panel().title(title).description(description).datasource(SOURCE).unit(unit).min(0).height(8).span(12)
    panel = panel.legend(VizLegendOptions().display_mode(LegendDisplayMode.LIST).placement(LegendPlacement.BOTTOM).show_legend(True))
    for made in queries:
        panel = panel.with_target(made)
    return panel


def rate(metric, labels, by):
    return f"sum by ({by}) (rate({metric}{{{labels}}}[$__rate_interval]))"


def quantile(of, metric, labels, by="le"):
    return f"histogram_quantile({of}, sum by ({by}) (rate({metric}_bucket{{{labels}}}[$__rate_interval])))"


def variable(label, choices):
    """A selector whose choices are read again with each refresh, because gateways may appear after the page has loaded."""
    made = dashboard.QueryVariable(label).label(label.capitalize()).datasource(SOURCE)
    return made.query(choices).refresh(VariableRefresh.ON_TIME_RANGE_CHANGED)


def optional_label(label, within=""):
    """A selector for a label that gateways may lack. label_values() would offer no choice for those."""
    gateways = f"last_over_time(redlockd_build_info{{{within}}}[${{__range_s}}s])"
    choices = f'count by ({label}) (label_replace({gateways}, "{label}", "{NONE}", "{label}", ""))'
    return variable(label, f"query_result({choices})").regex('/"([^"]+)"/').sort(VariableSort.ALPHABETICAL_ASC)


def build():
    failures = f'sum(rate(redlockd_http_requests_total{{{LOCKS}, status=~"5.."}}[5m])) / (sum(rate(redlockd_http_requests_total{{{LOCKS}}}[5m])) > 0)'
    return (
        dashboard.Dashboard("redlockd")
        .uid("redlockd")
        .tags(["redlockd", "locks"])
        .refresh("30s")
        .time("now-1h", "now")
        .timezone("browser")
        .with_variable(dashboard.DatasourceVariable("datasource").label("Data source").type("prometheus"))
        .with_variable(optional_label("cluster"))
        .with_variable(optional_label("namespace", CLUSTER))
        .with_variable(variable("job", f"label_values(redlockd_build_info{{{NAMESPACE}}}, job)").multi(True).include_all(True).all_value(".*"))
        .with_row(dashboard.Row("Is the service up?"))
        .with_panel(
            number(
                "Live gateways",
                "Gateways that Prometheus can scrape.",
                f"{GATEWAYS} or vector(0)",
                "none",
                steps((None, "red"), (1, "green")),
            )
        )
        .with_panel(
            number(
                "Voting nodes",
                "As seen by the gateway that reaches the fewest.",
                f"min(redlockd_nodes_voting{{{JOB}}})",
                "none",
                steps((None, "text")),
            )
        )
        .with_panel(
            number(
                "Nodes that may still fail",
                "Voting nodes beyond the majority, as seen by the gateway that reaches the fewest. Below 0, no lock can be acquired.",
                f"min(redlockd_nodes_voting{{{JOB}}} - redlockd_nodes_required{{{JOB}}})",
                "none",
                steps((None, "red"), (0, "orange"), (1, "green")),
            )
        )
        .with_panel(
            number(
                "Failed requests",
                "Share of lock requests that were answered with 5xx in the last five minutes.",
                f"({failures} and on () {GATEWAYS}) {OR_ZERO}",
                "percentunit",
                steps((None, "text"), (0, "green"), (0.001, "orange"), (0.01, "red")),
            )
        )
        .with_panel(
            number(
                "Response time, p99",
                "Of acquires, extends and releases in the last five minutes, without the time that they asked to wait.",
                f"histogram_quantile(0.99, sum by (le) (rate(redlockd_http_request_duration_seconds_bucket{{{WRITES}}}[5m]))) >= 0 and on () {GATEWAYS}",
                "s",
                steps((None, "text"), (0, "green"), (0.05, "orange"), (0.25, "red")),
            )
        )
        .with_panel(
            number(
                "Unsafe findings",
                "Settings or states that may break a guarantee, as redlockd doctor reports them. GET /nodes lists them.",
                f'max(sum by (instance) (redlockd_findings{{{JOB}, severity="unsafe"}})) {OR_ZERO}',
                "none",
                steps((None, "text"), (0, "green"), (1, "red")),
            )
        )
        .with_panel(
            lines(
                "Requests",
                "Lock requests by method and status. 423 means that another caller holds the lock.",
                "reqps",
                query(rate("redlockd_http_requests_total", LOCKS, "method, status") + " > 0", "{{method}} {{status}}"),
            )
        )
        .with_panel(
            lines(
                "Response time",
                "From the headers of a request to the headers of its response, without the time that it asked to wait.",
                "s",
                query(quantile(0.5, "redlockd_http_request_duration_seconds", LOCKS, "le, method"), "{{method}} p50"),
                query(quantile(0.99, "redlockd_http_request_duration_seconds", LOCKS, "le, method"), "{{method}} p99"),
            )
        )
        .with_row(dashboard.Row("Are callers stuck, or losing locks?"))
        .with_panel(
            lines(
                "Waiting requests",
                "Requests that wait for a lock. redlockd locks and the web UI show for which.",
                "none",
                query(f"sum(redlockd_waiters{{{JOB}}})", "waiting"),
            )
        )
        .with_panel(
            lines(
                "Waiting time",
                "The longest wait keeps growing behind a stuck holder. The p99 shows single requests, not a caller's whole wait: "
                "our clients wait in requests of about half their TTL.",
                "s",
                query(f"max(redlockd_longest_wait_seconds{{{JOB}}})", "longest current wait"),
                query(quantile(0.99, "redlockd_wait_duration_seconds", JOB), "p99 of single requests"),
            )
        )
        .with_panel(
            lines(
                "Held locks",
                "Locks and semaphores that are held or reserved, counted on the nodes.",
                "none",
                query(f"quantile by (kind) (0.5, redlockd_locks_held{{{JOB}}})", "{{kind}}"),
            )
        )
        .with_panel(
            lines(
                "Lost leases",
                "Leases that ended without their holder's release in the last five minutes. The audit log names them.",
                "none",
                query(f"round(sum(increase(redlockd_leases_expired_total{{{JOB}}}[5m])))", "expired"),
                query(f"round(sum(increase(redlockd_leases_forced_total{{{JOB}}}[5m])))", "forced"),
            )
        )
        .with_panel(
            lines(
                "Outcomes of acquires",
                "granted, replayed (a repeated request), locked (by another caller), no_quorum, indeterminate. Our clients try once before they wait, so a call that waits and succeeds counts as both locked and granted.",
                "ops",
                query(rate("redlockd_operations_total", f'{JOB}, operation="acquire"', "outcome") + " > 0", "{{outcome}}"),
            )
        )
        .with_panel(
            lines(
                "Lease duration",
                "From the grant to the release.",
                "s",
                query(quantile(0.5, "redlockd_lease_hold_duration_seconds", JOB), "p50"),
                query(quantile(0.99, "redlockd_lease_hold_duration_seconds", JOB), "p99"),
            )
        )
        .with_panel(
            lines(
                "Rounds",
                "Second rounds mean that clocks differ or that many callers compete for one lock. Widened acquires mean that nodes refuse or are slow.",
                "ops",
                query(rate("redlockd_acquire_rounds_total", JOB, "job"), "rounds"),
                query(rate("redlockd_acquire_second_rounds_total", JOB, "job"), "second rounds"),
                query(rate("redlockd_acquire_widened_total", JOB, "job"), "widened"),
            )
        )
        .with_panel(
            lines(
                "Other operations",
                "Extends, releases and inspections, by outcome.",
                "ops",
                query(rate("redlockd_operations_total", f'{JOB}, operation!="acquire"', "operation, outcome") + " > 0", "{{operation}} {{outcome}}"),
            )
        )
        .with_panel(
            lines(
                "Authentication failures",
                "Requests without a token, with an unknown token, or without the permission.",
                "reqps",
                query(f"{rate('redlockd_auth_refusals_total', JOB, 'reason')} > 0 {OR_ZERO}", "{{reason}}"),
            )
        )
        .with_row(dashboard.Row("How are the nodes?"))
        .with_panel(
            number(
                "Up",
                "1: every gateway can use the node. 0: at least one gateway cannot. GET /nodes says why.",
                f"min by (node) (redlockd_node_up{{{JOB}}})",
                "none",
                steps((None, "red"), (1, "green")),
                legend="{{node}}",
                span=6,
            )
        )
        .with_panel(
            number(
                "Quarantined",
                "1: the node may have lost locks. It votes again after a few seconds.",
                f"max by (node) (redlockd_node_quarantined{{{JOB}}})",
                "none",
                steps((None, "text"), (0, "green"), (1, "orange")),
                legend="{{node}}",
                span=6,
            )
        )
        .with_panel(
            lines(
                "What quarantined nodes wait for",
                "0: no node is quarantined.",
                "none",
                query(f"max by (node, reason) (redlockd_node_waits_for{{{JOB}}}) {OR_ZERO}", "{{node}} {{reason}}"),
            )
        )
        .with_panel(
            lines(
                "Votes per node",
                "Answers of the nodes. silent and unreachable mean that there was none.",
                "ops",
                query(rate("redlockd_node_votes_total", JOB, "node, vote") + " > 0", "{{node}} {{vote}}"),
            )
        )
        .with_panel(
            lines(
                "Batch duration, p99",
                "Time from sending a batch of commands to a node until its response.",
                "s",
                query(quantile(0.99, "redlockd_node_batch_duration_seconds", JOB, "le, node"), "{{node}}"),
            )
        )
        .with_panel(
            lines(
                "Round trip of probes",
                "The gateways probe each node every half second.",
                "s",
                query(f"max by (node) (redlockd_node_latency_seconds{{{JOB}}})", "{{node}}"),
            )
        )
        .with_panel(
            lines(
                "Clock offsets",
                "Difference between the clock of a node and the median. Beyond clock_window, a node refuses every acquire.",
                "s",
                query(f"max by (node) (abs(redlockd_node_clock_offset_seconds{{{JOB}}}))", "{{node}}"),
            )
        )
        .with_panel(
            lines(
                "Faults",
                "Calls to a node that got no response.",
                "ops",
                query(rate("redlockd_node_faults_total", JOB, "node"), "{{node}}"),
            )
        )
        .with_panel(
            lines(
                "Connections to nodes",
                "Connections for votes, by state. If all are always busy, node_concurrency limits the throughput.",
                "none",
                query(f"sum by (node, state) (redlockd_node_connections{{{JOB}}})", "{{node}} {{state}}"),
            )
        )
        .with_panel(
            lines(
                "Repairs after node restarts",
                "Leases that the gateways copied back to nodes, and nodes that voted again before max_ttl was over.",
                "ops",
                query(f"sum(rate(redlockd_leases_restored_total{{{JOB}}}[$__rate_interval]))", "leases restored"),
                query(f"sum(rate(redlockd_rejoins_total{{{JOB}}}[$__rate_interval]))", "rejoined nodes"),
            )
        )
        .with_row(dashboard.Row("How are the gateways?"))
        .with_panel(
            lines(
                "CPU",
                "Cores used by each gateway.",
                "none",
                query(f"rate(process_cpu_seconds_total{{{JOB}}}[$__rate_interval]) and on (instance) redlockd_build_info", "{{instance}}"),
            )
        )
        .with_panel(
            lines(
                "Memory",
                "Resident memory of each gateway.",
                "bytes",
                query(f"process_resident_memory_bytes{{{JOB}}} and on (instance) redlockd_build_info", "{{instance}}"),
            )
        )
        .with_panel(
            lines(
                "Requests in flight",
                "Requests that are not answered yet.",
                "none",
                query(f"redlockd_http_requests_in_flight{{{JOB}}}", "{{instance}}"),
            )
        )
        .with_panel(
            lines(
                "Client connections",
                "Open connections of clients.",
                "none",
                query(f"redlockd_connections{{{JOB}}}", "{{instance}}"),
            )
        )
        .with_panel(
            lines(
                "Limits hit",
                "Requests and connections beyond a limit, and failed TLS handshakes.",
                "ops",
                query(f"{rate('redlockd_limits_hit_total', JOB, 'limit')} > 0 {OR_ZERO}", "{{limit}}"),
                query(f"{rate('redlockd_tls_refusals_total', JOB, 'reason')} > 0 {OR_ZERO}", "{{reason}}"),
            )
        )
        .with_panel(
            lines(
                "Pending undo commands",
                "Cancels and releases that wait until a node can be reached.",
                "none",
                query(f"redlockd_undo_waiting{{{JOB}}}", "{{instance}}"),
            )
        )
    )


def named(made):
    """Numbers the panels and letters the queries, as Grafana requires."""
    # The SDK gives all variables the same id, and Grafana before 11.3 keeps one variable for each id.
    for selector in made.templating.list_val:
        selector.id_val = selector.name
    for number, panel in enumerate(made.panels, 1):
        panel.id_val = number
        for letter, target in zip("ABCDEF", getattr(panel, "targets", None) or []):
            target.ref_id = letter
    return made


if __name__ == "__main__":
    print(JSONEncoder(sort_keys=True, indent=2).encode(named(build().build())))
