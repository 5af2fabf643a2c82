#!/usr/bin/env python3
"""Prints the Grafana dashboard of redlockd, which the chart holds as files/dashboard.json.

    pip install grafana-foundation-sdk==1769699998!10.1.0
    helm/dashboard/generate.py > helm/files/dashboard.json
"""
from grafana_foundation_sdk.builders import dashboard, prometheus, stat, timeseries
from grafana_foundation_sdk.builders.common import ReduceDataOptions, VizLegendOptions
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models.common import LegendDisplayMode, LegendPlacement
from grafana_foundation_sdk.models.dashboard import DataSourceRef, Threshold, ThresholdsMode, VariableRefresh

SOURCE = DataSourceRef(type_val="prometheus", uid="${datasource}")
# All panels show the gateways of one release. Outside Kubernetes, metrics have no namespace.
NAMESPACE = 'namespace=~"$namespace|"'
JOB = f'{NAMESPACE}, job=~"$job"'
LOCKS = f'{JOB}, route=~"/(locks|semaphores).*"'
RELEASES = f'{LOCKS}, method="DELETE"'


def query(expression, legend="", instant=False):
    made = prometheus.Dataquery().expr(expression).legend_format(legend).datasource(SOURCE)
    return made.instant() if instant else made.range()


def steps(*pairs):
    """Each colour applies from its value upwards."""
    thresholds = [Threshold(value=value, color=color) for value, color in pairs]
    return dashboard.ThresholdsConfig().mode(ThresholdsMode.ABSOLUTE).steps(thresholds)


def number(title, description, expression, unit, thresholds, legend=""):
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
        .span(6)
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
        .with_variable(
            dashboard.QueryVariable("namespace")
            .label("Namespace")
            .datasource(SOURCE)
            .query("label_values(redlockd_build_info, namespace)")
            .refresh(VariableRefresh.ON_DASHBOARD_LOAD)
        )
        .with_variable(
            dashboard.QueryVariable("job")
            .label("Job")
            .datasource(SOURCE)
            .query(f"label_values(redlockd_build_info{{{NAMESPACE}}}, job)")
            .refresh(VariableRefresh.ON_DASHBOARD_LOAD)
            .multi(True)
        )
        .with_row(dashboard.Row("Is it healthy?"))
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
                f"({failures}) or vector(0)",
                "percentunit",
                steps((None, "green"), (0.001, "orange"), (0.01, "red")),
            )
        )
        .with_panel(
            number(
                "Release, p99",
                "Response time of releases in the last five minutes. Other requests may wait on purpose.",
                f"histogram_quantile(0.99, sum by (le) (rate(redlockd_http_request_duration_seconds_bucket{{{RELEASES}}}[5m])))",
                "s",
                steps((None, "green"), (0.05, "orange"), (0.25, "red")),
            )
        )
        .with_panel(
            number(
                "Unsafe findings",
                "Settings or states that may break a guarantee, as redlockd doctor reports them. GET /nodes lists them.",
                f'max(sum by (instance) (redlockd_findings{{{JOB}, severity="unsafe"}})) or vector(0)',
                "none",
                steps((None, "green"), (1, "red")),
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
                "From the headers of a request to the headers of its response. POST, PUT and GET include the time that they asked to wait.",
                "s",
                query(quantile(0.5, "redlockd_http_request_duration_seconds", LOCKS, "le, method"), "{{method}} p50"),
                query(quantile(0.99, "redlockd_http_request_duration_seconds", LOCKS, "le, method"), "{{method}} p99"),
            )
        )
        .with_row(dashboard.Row("What is contended?"))
        .with_panel(
            lines(
                "Outcomes of acquires",
                "granted, replayed (a repeated request), locked (by another caller), no_quorum, indeterminate.",
                "ops",
                query(rate("redlockd_operations_total", f'{JOB}, operation="acquire"', "outcome") + " > 0", "{{outcome}}"),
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
                query(f"{rate('redlockd_auth_refusals_total', JOB, 'reason')} > 0 or vector(0)", "{{reason}}"),
            )
        )
        .with_panel(
            lines(
                "Leases",
                "Active leases that each gateway has granted since its start. Other locks may be held too.",
                "none",
                query(f"sum by (instance) (redlockd_leases_held{{{JOB}}})", "{{instance}}"),
            )
        )
        .with_panel(
            lines(
                "Lease duration",
                "From the grant to the release. A lease expires if its holder fails or does not release it.",
                "s",
                query(quantile(0.5, "redlockd_lease_hold_duration_seconds", JOB), "p50"),
                query(quantile(0.99, "redlockd_lease_hold_duration_seconds", JOB), "p99"),
                query(f"sum(rate(redlockd_leases_expired_total{{{JOB}}}[$__rate_interval]))", "expired per second"),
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
            )
        )
        .with_panel(
            number(
                "Quarantined",
                "1: the node may have lost locks. It votes again after a few seconds.",
                f"max by (node) (redlockd_node_quarantined{{{JOB}}})",
                "none",
                steps((None, "green"), (1, "orange")),
                legend="{{node}}",
            )
        )
        .with_panel(
            lines(
                "What quarantined nodes wait for",
                "0: no node is quarantined.",
                "none",
                query(f"max by (node, reason) (redlockd_node_waits_for{{{JOB}}}) or vector(0)", "{{node}} {{reason}}"),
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
                query(f"{rate('redlockd_limits_hit_total', JOB, 'limit')} > 0 or vector(0)", "{{limit}}"),
                query(f"{rate('redlockd_tls_refusals_total', JOB, 'reason')} > 0 or vector(0)", "TLS {{reason}}"),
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
    for number, panel in enumerate(made.panels, 1):
        panel.id_val = number
        for letter, target in zip("ABCDEF", getattr(panel, "targets", None) or []):
            target.ref_id = letter
    return made


if __name__ == "__main__":
    print(JSONEncoder(sort_keys=True, indent=2).encode(named(build().build())))
