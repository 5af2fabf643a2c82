# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_redlockd_global_optspecs
    string join \n config= listen= metrics-listen= tokens-file= tokens= jwks= jwt-issuer= jwt-audience= jwt-grants-claim= hosts= insecure-no-auth= tls-cert-file= tls-key-file= tls-client-ca-file= max-connections= max-requests= max-waiters= max-waiters-per-lock= max-waiters-per-caller= max-locks-per-caller= rate-limit= node= nodes-file= node-tls-ca-file= node-tls-cert-file= node-tls-key-file= data-dir= wait-on-new-data= trust-persistence= generation= node-timeout= node-concurrency= clock-window= clock-jump-margin= default-ttl= max-ttl= max-wait= lock-prefix= drain-delay= grace= threads= audit= log-level= log-format= h/help V/version
end

function __fish_redlockd_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_redlockd_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_redlockd_using_subcommand
    set -l cmd (__fish_redlockd_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c redlockd -n "__fish_redlockd_needs_command" -l config -d 'TOML file with settings' -r -F
complete -c redlockd -n "__fish_redlockd_needs_command" -l listen -d 'Address to listen on' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l metrics-listen -d 'Second address, only for /metrics, /livez and /readyz. It needs no token and no TLS [default: none]' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l tokens-file -d 'File with the callers and their permissions. `redlockd token new` adds an entry' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l tokens -d 'The content of tokens_file, for environments without files' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l jwks -d 'Public keys (JWKS) of an issuer of JSON Web Tokens: a file or a URL' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l jwt-issuer -d 'Issuer that JSON Web Tokens must have (`iss`)' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l jwt-audience -d 'Audience that JSON Web Tokens must have (`aud`)' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l jwt-grants-claim -d 'Claim with the permissions of a JSON Web Token: a list, or a space-separated string' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l hosts -d 'Names accepted in the Host header while authentication is off, besides localhost and IP addresses. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l insecure-no-auth -d 'Allow other machines to connect although authentication is off' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l tls-cert-file -d 'PEM file with the certificate of the gateway and its chain. Clients then use https' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l tls-key-file -d 'PEM file with the private key of the certificate' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l tls-client-ca-file -d 'PEM file with CA certificates for client authentication. If set, clients must present a certificate' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-connections -d 'Maximum number of connections. One caller can have half of them' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-requests -d 'Maximum number of concurrent requests, without health checks and metrics. Extends are refused only if they reach it by themselves' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-waiters -d 'Maximum number of requests that wait for a lock [default: three quarters of the smaller of max_requests and max_connections. That is also the maximum, so that holders can always release]' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-waiters-per-lock -d 'Maximum number of requests that wait for one lock. A retry that has kept its queue position is not refused' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-waiters-per-caller -d 'Maximum number of requests of one caller that wait for locks [default: half of max_waiters]' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-locks-per-caller -d 'Maximum number of locks that one caller holds through this gateway' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l rate-limit -d 'Maximum number of requests per second for each caller, by name or IP address. Extends are counted separately. 0 for no limit' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l node -d 'Redis or Valkey node: [NAME=]redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Repeat it for three or five nodes. Addresses with passwords belong in nodes_file, or in REDLOCKD_NODES, separated by commas. To change the list, see generation' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l nodes-file -d 'File with the address of one node on each line, instead of nodes. It is read at startup' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l node-tls-ca-file -d 'PEM file with CA certificates for rediss:// nodes [default: those of the system]' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l node-tls-cert-file -d 'PEM file with the client certificate for rediss:// nodes' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l node-tls-key-file -d 'PEM file with the private key of that client certificate' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l data-dir -d 'Directory of the embedded node, which is used if there are no other nodes' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l wait-on-new-data -d 'Quarantine the embedded node for max_ttl if its data directory is new, because a volume may be missing. `redlockd init` ends the wait' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l trust-persistence -d 'Let a Redis node vote at once after a restart if it writes every change to disk. Set it only if a node always restarts with its own latest data: never with a backup, never as a replica, and never with other persistence settings. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l generation -d 'Version of the shared settings. To change the nodes, lock_prefix, max_ttl, clock_window, clock_jump_margin or trust_persistence, increase it and run `redlockd reconfigure` before you restart the gateways' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l node-timeout -d 'Timeout of a call to a node, up to a quarter of the TTL. Raised to at least three round trips for a high-latency node, and to at least 1s for the embedded node. With several nodes, at most twice clock_window [default: 1s with trust_persistence, otherwise 100ms]' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l node-concurrency -d 'Number of concurrent calls to each node. A call carries up to 64 commands, or up to 1024 to a slow node. A high-latency node (network round trip above 5 ms, not counting syncs) gets up to 16 calls' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l clock-window -d 'Maximum difference between the clocks of the nodes. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l clock-jump-margin -d 'Safety margin subtracted from the validity of every lease. With at least 4 times clock_window plus 350ms, locks stay exclusive even if the clocks of a minority of nodes jump. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l default-ttl -d 'TTL of a lease if the request specifies none. The client libraries and redlockd lock always send their own. The default is capped at max_ttl' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-ttl -d 'Maximum TTL of a lease, up to 168h. On Redis, change it with `redlockd reconfigure`. A node that may have lost locks usually votes again within seconds, with the help of the other nodes. Without their help, its quarantine lasts a little longer than max_ttl' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l max-wait -d 'Maximum time that a request can wait for a lock' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l lock-prefix -d 'Prefix of the Redis keys of locks. Use the prefix of a Redlock library to share locks with it. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l drain-delay -d 'Time after SIGTERM during which the gateway still grants locks but /readyz fails, so that load balancers notice' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l grace -d 'Time that running requests have to finish after the drain delay' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l threads -d 'Number of threads that serve requests. 0 for one per core' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l audit -d 'Write an audit log of all lock operations to standard output, as JSON' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l log-level -d 'Log level: error, warn, info, debug or trace' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -l log-format -d 'Log format: text or json' -r
complete -c redlockd -n "__fish_redlockd_needs_command" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_needs_command" -s V -l version -d 'Print version'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "serve" -d 'Serve locks over HTTP (default)'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "init" -d 'Skip the initial quarantine of servers that never granted a lock, or end a later one with --give-up-leases'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "reconfigure" -d 'Change the nodes or their settings in seconds, and keep the leases'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "lock" -d 'Wait for a lock, and run a command while holding it'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "locks" -d 'List the locks that are held'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "show" -d 'Show who holds a lock. Exit code 0: held, 1: free, 2: unknown'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "release" -d 'Release a lock, by its lease id or by force'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "token" -d 'Create API tokens for callers'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "doctor" -d 'Check the nodes without changing a lock. Exit code 0: no findings, 1: warnings, 2: unsafe, 3: not checked'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "healthcheck" -d 'Check that a gateway is ready, by default the one that the settings describe. Exit code 0: ready'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "bench" -d 'Measure throughput and latency of a gateway or of the nodes'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "config" -d 'Print the configuration and where each value comes from, without passwords'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "openapi" -d 'Print the OpenAPI document'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "completions" -d 'Print the completion script for a shell'
complete -c redlockd -n "__fish_redlockd_needs_command" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l config -d 'TOML file with settings' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l listen -d 'Address to listen on' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l metrics-listen -d 'Second address, only for /metrics, /livez and /readyz. It needs no token and no TLS [default: none]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l tokens-file -d 'File with the callers and their permissions. `redlockd token new` adds an entry' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l tokens -d 'The content of tokens_file, for environments without files' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l jwks -d 'Public keys (JWKS) of an issuer of JSON Web Tokens: a file or a URL' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l jwt-issuer -d 'Issuer that JSON Web Tokens must have (`iss`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l jwt-audience -d 'Audience that JSON Web Tokens must have (`aud`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l jwt-grants-claim -d 'Claim with the permissions of a JSON Web Token: a list, or a space-separated string' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l hosts -d 'Names accepted in the Host header while authentication is off, besides localhost and IP addresses. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l insecure-no-auth -d 'Allow other machines to connect although authentication is off' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l tls-cert-file -d 'PEM file with the certificate of the gateway and its chain. Clients then use https' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l tls-key-file -d 'PEM file with the private key of the certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l tls-client-ca-file -d 'PEM file with CA certificates for client authentication. If set, clients must present a certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-connections -d 'Maximum number of connections. One caller can have half of them' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-requests -d 'Maximum number of concurrent requests, without health checks and metrics. Extends are refused only if they reach it by themselves' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-waiters -d 'Maximum number of requests that wait for a lock [default: three quarters of the smaller of max_requests and max_connections. That is also the maximum, so that holders can always release]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-waiters-per-lock -d 'Maximum number of requests that wait for one lock. A retry that has kept its queue position is not refused' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-waiters-per-caller -d 'Maximum number of requests of one caller that wait for locks [default: half of max_waiters]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-locks-per-caller -d 'Maximum number of locks that one caller holds through this gateway' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l rate-limit -d 'Maximum number of requests per second for each caller, by name or IP address. Extends are counted separately. 0 for no limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l node -d 'Redis or Valkey node: [NAME=]redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Repeat it for three or five nodes. Addresses with passwords belong in nodes_file, or in REDLOCKD_NODES, separated by commas. To change the list, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l nodes-file -d 'File with the address of one node on each line, instead of nodes. It is read at startup' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l node-tls-ca-file -d 'PEM file with CA certificates for rediss:// nodes [default: those of the system]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l node-tls-cert-file -d 'PEM file with the client certificate for rediss:// nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l node-tls-key-file -d 'PEM file with the private key of that client certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l data-dir -d 'Directory of the embedded node, which is used if there are no other nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l wait-on-new-data -d 'Quarantine the embedded node for max_ttl if its data directory is new, because a volume may be missing. `redlockd init` ends the wait' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l trust-persistence -d 'Let a Redis node vote at once after a restart if it writes every change to disk. Set it only if a node always restarts with its own latest data: never with a backup, never as a replica, and never with other persistence settings. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l generation -d 'Version of the shared settings. To change the nodes, lock_prefix, max_ttl, clock_window, clock_jump_margin or trust_persistence, increase it and run `redlockd reconfigure` before you restart the gateways' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l node-timeout -d 'Timeout of a call to a node, up to a quarter of the TTL. Raised to at least three round trips for a high-latency node, and to at least 1s for the embedded node. With several nodes, at most twice clock_window [default: 1s with trust_persistence, otherwise 100ms]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l node-concurrency -d 'Number of concurrent calls to each node. A call carries up to 64 commands, or up to 1024 to a slow node. A high-latency node (network round trip above 5 ms, not counting syncs) gets up to 16 calls' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l clock-window -d 'Maximum difference between the clocks of the nodes. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l clock-jump-margin -d 'Safety margin subtracted from the validity of every lease. With at least 4 times clock_window plus 350ms, locks stay exclusive even if the clocks of a minority of nodes jump. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l default-ttl -d 'TTL of a lease if the request specifies none. The client libraries and redlockd lock always send their own. The default is capped at max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-ttl -d 'Maximum TTL of a lease, up to 168h. On Redis, change it with `redlockd reconfigure`. A node that may have lost locks usually votes again within seconds, with the help of the other nodes. Without their help, its quarantine lasts a little longer than max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l max-wait -d 'Maximum time that a request can wait for a lock' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l lock-prefix -d 'Prefix of the Redis keys of locks. Use the prefix of a Redlock library to share locks with it. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l drain-delay -d 'Time after SIGTERM during which the gateway still grants locks but /readyz fails, so that load balancers notice' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l grace -d 'Time that running requests have to finish after the drain delay' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l threads -d 'Number of threads that serve requests. 0 for one per core' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l audit -d 'Write an audit log of all lock operations to standard output, as JSON' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l log-level -d 'Log level: error, warn, info, debug or trace' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -l log-format -d 'Log format: text or json' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand serve" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l wait -d 'Maximum time to wait until the nodes are reachable, such as 5m' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l config -d 'TOML file with settings' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l listen -d 'Address to listen on' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l metrics-listen -d 'Second address, only for /metrics, /livez and /readyz. It needs no token and no TLS [default: none]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l tokens-file -d 'File with the callers and their permissions. `redlockd token new` adds an entry' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l tokens -d 'The content of tokens_file, for environments without files' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l jwks -d 'Public keys (JWKS) of an issuer of JSON Web Tokens: a file or a URL' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l jwt-issuer -d 'Issuer that JSON Web Tokens must have (`iss`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l jwt-audience -d 'Audience that JSON Web Tokens must have (`aud`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l jwt-grants-claim -d 'Claim with the permissions of a JSON Web Token: a list, or a space-separated string' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l hosts -d 'Names accepted in the Host header while authentication is off, besides localhost and IP addresses. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l insecure-no-auth -d 'Allow other machines to connect although authentication is off' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l tls-cert-file -d 'PEM file with the certificate of the gateway and its chain. Clients then use https' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l tls-key-file -d 'PEM file with the private key of the certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l tls-client-ca-file -d 'PEM file with CA certificates for client authentication. If set, clients must present a certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-connections -d 'Maximum number of connections. One caller can have half of them' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-requests -d 'Maximum number of concurrent requests, without health checks and metrics. Extends are refused only if they reach it by themselves' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-waiters -d 'Maximum number of requests that wait for a lock [default: three quarters of the smaller of max_requests and max_connections. That is also the maximum, so that holders can always release]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-waiters-per-lock -d 'Maximum number of requests that wait for one lock. A retry that has kept its queue position is not refused' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-waiters-per-caller -d 'Maximum number of requests of one caller that wait for locks [default: half of max_waiters]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-locks-per-caller -d 'Maximum number of locks that one caller holds through this gateway' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l rate-limit -d 'Maximum number of requests per second for each caller, by name or IP address. Extends are counted separately. 0 for no limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l node -d 'Redis or Valkey node: [NAME=]redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Repeat it for three or five nodes. Addresses with passwords belong in nodes_file, or in REDLOCKD_NODES, separated by commas. To change the list, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l nodes-file -d 'File with the address of one node on each line, instead of nodes. It is read at startup' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l node-tls-ca-file -d 'PEM file with CA certificates for rediss:// nodes [default: those of the system]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l node-tls-cert-file -d 'PEM file with the client certificate for rediss:// nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l node-tls-key-file -d 'PEM file with the private key of that client certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l data-dir -d 'Directory of the embedded node, which is used if there are no other nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l wait-on-new-data -d 'Quarantine the embedded node for max_ttl if its data directory is new, because a volume may be missing. `redlockd init` ends the wait' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l trust-persistence -d 'Let a Redis node vote at once after a restart if it writes every change to disk. Set it only if a node always restarts with its own latest data: never with a backup, never as a replica, and never with other persistence settings. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l generation -d 'Version of the shared settings. To change the nodes, lock_prefix, max_ttl, clock_window, clock_jump_margin or trust_persistence, increase it and run `redlockd reconfigure` before you restart the gateways' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l node-timeout -d 'Timeout of a call to a node, up to a quarter of the TTL. Raised to at least three round trips for a high-latency node, and to at least 1s for the embedded node. With several nodes, at most twice clock_window [default: 1s with trust_persistence, otherwise 100ms]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l node-concurrency -d 'Number of concurrent calls to each node. A call carries up to 64 commands, or up to 1024 to a slow node. A high-latency node (network round trip above 5 ms, not counting syncs) gets up to 16 calls' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l clock-window -d 'Maximum difference between the clocks of the nodes. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l clock-jump-margin -d 'Safety margin subtracted from the validity of every lease. With at least 4 times clock_window plus 350ms, locks stay exclusive even if the clocks of a minority of nodes jump. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l default-ttl -d 'TTL of a lease if the request specifies none. The client libraries and redlockd lock always send their own. The default is capped at max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-ttl -d 'Maximum TTL of a lease, up to 168h. On Redis, change it with `redlockd reconfigure`. A node that may have lost locks usually votes again within seconds, with the help of the other nodes. Without their help, its quarantine lasts a little longer than max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l max-wait -d 'Maximum time that a request can wait for a lock' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l lock-prefix -d 'Prefix of the Redis keys of locks. Use the prefix of a Redlock library to share locks with it. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l drain-delay -d 'Time after SIGTERM during which the gateway still grants locks but /readyz fails, so that load balancers notice' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l grace -d 'Time that running requests have to finish after the drain delay' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l threads -d 'Number of threads that serve requests. 0 for one per core' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l audit -d 'Write an audit log of all lock operations to standard output, as JSON' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l log-level -d 'Log level: error, warn, info, debug or trace' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l log-format -d 'Log format: text or json' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l give-up-leases -d 'End the quarantine of nodes that have granted locks. A lease that all nodes have forgotten is given up, so its lock can be granted twice'
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -l yes -d 'Do not ask for confirmation'
complete -c redlockd -n "__fish_redlockd_using_subcommand init" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l from -d 'TOML file with the old settings, read without the environment. Needed if nodes leave or get other servers, or if data_dir, lock_prefix or clock_jump_margin changes' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l config -d 'TOML file with settings' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l listen -d 'Address to listen on' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l metrics-listen -d 'Second address, only for /metrics, /livez and /readyz. It needs no token and no TLS [default: none]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l tokens-file -d 'File with the callers and their permissions. `redlockd token new` adds an entry' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l tokens -d 'The content of tokens_file, for environments without files' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l jwks -d 'Public keys (JWKS) of an issuer of JSON Web Tokens: a file or a URL' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l jwt-issuer -d 'Issuer that JSON Web Tokens must have (`iss`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l jwt-audience -d 'Audience that JSON Web Tokens must have (`aud`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l jwt-grants-claim -d 'Claim with the permissions of a JSON Web Token: a list, or a space-separated string' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l hosts -d 'Names accepted in the Host header while authentication is off, besides localhost and IP addresses. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l insecure-no-auth -d 'Allow other machines to connect although authentication is off' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l tls-cert-file -d 'PEM file with the certificate of the gateway and its chain. Clients then use https' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l tls-key-file -d 'PEM file with the private key of the certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l tls-client-ca-file -d 'PEM file with CA certificates for client authentication. If set, clients must present a certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-connections -d 'Maximum number of connections. One caller can have half of them' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-requests -d 'Maximum number of concurrent requests, without health checks and metrics. Extends are refused only if they reach it by themselves' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-waiters -d 'Maximum number of requests that wait for a lock [default: three quarters of the smaller of max_requests and max_connections. That is also the maximum, so that holders can always release]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-waiters-per-lock -d 'Maximum number of requests that wait for one lock. A retry that has kept its queue position is not refused' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-waiters-per-caller -d 'Maximum number of requests of one caller that wait for locks [default: half of max_waiters]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-locks-per-caller -d 'Maximum number of locks that one caller holds through this gateway' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l rate-limit -d 'Maximum number of requests per second for each caller, by name or IP address. Extends are counted separately. 0 for no limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l node -d 'Redis or Valkey node: [NAME=]redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Repeat it for three or five nodes. Addresses with passwords belong in nodes_file, or in REDLOCKD_NODES, separated by commas. To change the list, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l nodes-file -d 'File with the address of one node on each line, instead of nodes. It is read at startup' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l node-tls-ca-file -d 'PEM file with CA certificates for rediss:// nodes [default: those of the system]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l node-tls-cert-file -d 'PEM file with the client certificate for rediss:// nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l node-tls-key-file -d 'PEM file with the private key of that client certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l data-dir -d 'Directory of the embedded node, which is used if there are no other nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l wait-on-new-data -d 'Quarantine the embedded node for max_ttl if its data directory is new, because a volume may be missing. `redlockd init` ends the wait' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l trust-persistence -d 'Let a Redis node vote at once after a restart if it writes every change to disk. Set it only if a node always restarts with its own latest data: never with a backup, never as a replica, and never with other persistence settings. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l generation -d 'Version of the shared settings. To change the nodes, lock_prefix, max_ttl, clock_window, clock_jump_margin or trust_persistence, increase it and run `redlockd reconfigure` before you restart the gateways' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l node-timeout -d 'Timeout of a call to a node, up to a quarter of the TTL. Raised to at least three round trips for a high-latency node, and to at least 1s for the embedded node. With several nodes, at most twice clock_window [default: 1s with trust_persistence, otherwise 100ms]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l node-concurrency -d 'Number of concurrent calls to each node. A call carries up to 64 commands, or up to 1024 to a slow node. A high-latency node (network round trip above 5 ms, not counting syncs) gets up to 16 calls' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l clock-window -d 'Maximum difference between the clocks of the nodes. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l clock-jump-margin -d 'Safety margin subtracted from the validity of every lease. With at least 4 times clock_window plus 350ms, locks stay exclusive even if the clocks of a minority of nodes jump. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l default-ttl -d 'TTL of a lease if the request specifies none. The client libraries and redlockd lock always send their own. The default is capped at max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-ttl -d 'Maximum TTL of a lease, up to 168h. On Redis, change it with `redlockd reconfigure`. A node that may have lost locks usually votes again within seconds, with the help of the other nodes. Without their help, its quarantine lasts a little longer than max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l max-wait -d 'Maximum time that a request can wait for a lock' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l lock-prefix -d 'Prefix of the Redis keys of locks. Use the prefix of a Redlock library to share locks with it. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l drain-delay -d 'Time after SIGTERM during which the gateway still grants locks but /readyz fails, so that load balancers notice' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l grace -d 'Time that running requests have to finish after the drain delay' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l threads -d 'Number of threads that serve requests. 0 for one per core' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l audit -d 'Write an audit log of all lock operations to standard output, as JSON' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l log-level -d 'Log level: error, warn, info, debug or trace' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l log-format -d 'Log format: text or json' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l yes -d 'Do not ask for confirmation'
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l dry-run -d 'Check and print the plan, but change nothing'
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l wait-only -d 'Change nothing, and wait until another run has made the change. For starting new gateways'
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -l json -d 'Print the plan and the outcome as JSON'
complete -c redlockd -n "__fish_redlockd_using_subcommand reconfigure" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l wait -d 'Give up after this time. 0 tries once, like --no-wait [default: wait without a limit]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l limit -d 'Take one of N slots of the semaphore KEY, so that N commands can run at the same time. Give all of them the same --limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l ttl -d 'Time until the lock expires if this machine fails. The lock is renewed after a third of it' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l min-hold -d 'Hold the lock at least this long, even if the command exits sooner. A job that cron starts on several machines then runs only once, even if their clocks differ' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l max-lifetime -d 'Terminate the command if it runs longer than this. A longer TTL is lowered to it' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l grace -d 'Time between TERM and KILL when the lock is about to be lost, at most half of the TTL [default: a sixth of the TTL, at most 5s]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l owner -d 'Name that other callers see as the holder [default: the name of the token, or of this machine]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l metadata -d 'Key-value pair that describes this job to other callers, such as build=1234. Can be repeated' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l lease-id -d 'Run the command under this existing lease, and never release it. Renewals keep at least --ttl left. A lease that has ended is not acquired again. For a slot, repeat --limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l lease-id-file -d 'Like --lease-id, with the id in a file, where the process list does not show it' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l listen -d 'Run as a leader election sidecar instead of running a command. At this address, GET / returns the holder, and GET /leads returns 200 only while this process is the holder' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l health -d 'With --listen, hold the lock only while this URL of the service returns a 2xx status' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l server -d 'URL of the gateway, optionally with a path. With a comma-separated list, the next URL is tried if one does not respond [default: http://127.0.0.1:8080]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l token-file -d 'File with the bearer token. It is read for every request, unless it is a pipe [default: the token in REDLOCKD_TOKEN, or that of a GitHub job with id-token: write]' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l ca-file -d 'PEM file with CA certificates to trust, in addition to those of the system' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l cert-file -d 'PEM file with the client certificate to present' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l key-file -d 'PEM file with the private key of the client certificate' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l no-wait -d 'Try once instead of waiting for the lock. Use it for jobs that cron starts'
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l quiet -d 'Print nothing if another caller holds the lock, so that cron sends no mail about it'
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l shared -d 'Share the lock with other callers that use --shared'
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l command-first -d 'Send signals to the command alone, and TERM to its descendants when it has exited. Use it for commands that stop their own child processes, such as Terraform [default: INT, QUIT and TERM go to all of them]'
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -l keep -d 'Acquire the lock, print the lease id and exit, instead of running a command. Needs --ttl: the lock stays held for that time, or until redlockd release --lease-id'
complete -c redlockd -n "__fish_redlockd_using_subcommand lock" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand locks" -l server -d 'URL of the gateway, optionally with a path. With a comma-separated list, the next URL is tried if one does not respond [default: http://127.0.0.1:8080]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand locks" -l token-file -d 'File with the bearer token. It is read for every request, unless it is a pipe [default: the token in REDLOCKD_TOKEN, or that of a GitHub job with id-token: write]' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand locks" -l ca-file -d 'PEM file with CA certificates to trust, in addition to those of the system' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand locks" -l cert-file -d 'PEM file with the client certificate to present' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand locks" -l key-file -d 'PEM file with the private key of the client certificate' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand locks" -l json -d 'Print JSON'
complete -c redlockd -n "__fish_redlockd_using_subcommand locks" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -l server -d 'URL of the gateway, optionally with a path. With a comma-separated list, the next URL is tried if one does not respond [default: http://127.0.0.1:8080]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -l token-file -d 'File with the bearer token. It is read for every request, unless it is a pipe [default: the token in REDLOCKD_TOKEN, or that of a GitHub job with id-token: write]' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -l ca-file -d 'PEM file with CA certificates to trust, in addition to those of the system' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -l cert-file -d 'PEM file with the client certificate to present' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -l key-file -d 'PEM file with the private key of the client certificate' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -l semaphore -d 'KEY is a semaphore, as in redlockd lock --limit'
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -l json -d 'Print JSON'
complete -c redlockd -n "__fish_redlockd_using_subcommand show" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l reason -d 'Reason for the forced release. The gateway logs it and passes it to the holder' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l fencing-token -d 'Fencing token of the holder to remove. Other readers and slots stay. An exclusive holder stays if its token is greater [default: all that hold KEY when the command starts]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l lease-id -d 'Release the lock only if this lease holds it. If it holds a slot of the semaphore KEY instead, free that slot' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l lease-id-file -d 'Like --lease-id, with the id in a file' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l server -d 'URL of the gateway, optionally with a path. With a comma-separated list, the next URL is tried if one does not respond [default: http://127.0.0.1:8080]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l token-file -d 'File with the bearer token. It is read for every request, unless it is a pipe [default: the token in REDLOCKD_TOKEN, or that of a GitHub job with id-token: write]' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l ca-file -d 'PEM file with CA certificates to trust, in addition to those of the system' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l cert-file -d 'PEM file with the client certificate to present' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l key-file -d 'PEM file with the private key of the client certificate' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l semaphore -d 'KEY is a semaphore, as in redlockd lock --limit'
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l force -d 'Release the lock even though other callers hold it. They are asked to release it first, and have until their leases expire'
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -l now -d 'Take the lock at once, without asking its holders'
complete -c redlockd -n "__fish_redlockd_using_subcommand release" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and not __fish_seen_subcommand_from new help" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and not __fish_seen_subcommand_from new help" -f -a "new" -d 'Print a new token. Its hash and its permissions go to --file, or to standard error'
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and not __fish_seen_subcommand_from new help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and __fish_seen_subcommand_from new" -l name -d 'Name of the caller. It appears as the owner of its locks, and in the log' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and __fish_seen_subcommand_from new" -l allow -d 'What the caller may do, as ACTIONS:PREFIX. For example `acquire,extend,release:orders/`, `*:` for everything that callers do with locks, or `admin`. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and __fish_seen_subcommand_from new" -l file -d 'File for the setting `tokens_file`. It is created if it does not exist' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and __fish_seen_subcommand_from new" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and __fish_seen_subcommand_from help" -f -a "new" -d 'Print a new token. Its hash and its permissions go to --file, or to standard error'
complete -c redlockd -n "__fish_redlockd_using_subcommand token; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l wait -d 'Maximum time to wait until it is safe to restart another node, such as 5m. Exit code 0: safe' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l config -d 'TOML file with settings' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l listen -d 'Address to listen on' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l metrics-listen -d 'Second address, only for /metrics, /livez and /readyz. It needs no token and no TLS [default: none]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l tokens-file -d 'File with the callers and their permissions. `redlockd token new` adds an entry' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l tokens -d 'The content of tokens_file, for environments without files' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l jwks -d 'Public keys (JWKS) of an issuer of JSON Web Tokens: a file or a URL' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l jwt-issuer -d 'Issuer that JSON Web Tokens must have (`iss`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l jwt-audience -d 'Audience that JSON Web Tokens must have (`aud`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l jwt-grants-claim -d 'Claim with the permissions of a JSON Web Token: a list, or a space-separated string' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l hosts -d 'Names accepted in the Host header while authentication is off, besides localhost and IP addresses. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l insecure-no-auth -d 'Allow other machines to connect although authentication is off' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l tls-cert-file -d 'PEM file with the certificate of the gateway and its chain. Clients then use https' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l tls-key-file -d 'PEM file with the private key of the certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l tls-client-ca-file -d 'PEM file with CA certificates for client authentication. If set, clients must present a certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-connections -d 'Maximum number of connections. One caller can have half of them' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-requests -d 'Maximum number of concurrent requests, without health checks and metrics. Extends are refused only if they reach it by themselves' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-waiters -d 'Maximum number of requests that wait for a lock [default: three quarters of the smaller of max_requests and max_connections. That is also the maximum, so that holders can always release]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-waiters-per-lock -d 'Maximum number of requests that wait for one lock. A retry that has kept its queue position is not refused' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-waiters-per-caller -d 'Maximum number of requests of one caller that wait for locks [default: half of max_waiters]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-locks-per-caller -d 'Maximum number of locks that one caller holds through this gateway' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l rate-limit -d 'Maximum number of requests per second for each caller, by name or IP address. Extends are counted separately. 0 for no limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l node -d 'Redis or Valkey node: [NAME=]redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Repeat it for three or five nodes. Addresses with passwords belong in nodes_file, or in REDLOCKD_NODES, separated by commas. To change the list, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l nodes-file -d 'File with the address of one node on each line, instead of nodes. It is read at startup' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l node-tls-ca-file -d 'PEM file with CA certificates for rediss:// nodes [default: those of the system]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l node-tls-cert-file -d 'PEM file with the client certificate for rediss:// nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l node-tls-key-file -d 'PEM file with the private key of that client certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l data-dir -d 'Directory of the embedded node, which is used if there are no other nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l wait-on-new-data -d 'Quarantine the embedded node for max_ttl if its data directory is new, because a volume may be missing. `redlockd init` ends the wait' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l trust-persistence -d 'Let a Redis node vote at once after a restart if it writes every change to disk. Set it only if a node always restarts with its own latest data: never with a backup, never as a replica, and never with other persistence settings. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l generation -d 'Version of the shared settings. To change the nodes, lock_prefix, max_ttl, clock_window, clock_jump_margin or trust_persistence, increase it and run `redlockd reconfigure` before you restart the gateways' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l node-timeout -d 'Timeout of a call to a node, up to a quarter of the TTL. Raised to at least three round trips for a high-latency node, and to at least 1s for the embedded node. With several nodes, at most twice clock_window [default: 1s with trust_persistence, otherwise 100ms]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l node-concurrency -d 'Number of concurrent calls to each node. A call carries up to 64 commands, or up to 1024 to a slow node. A high-latency node (network round trip above 5 ms, not counting syncs) gets up to 16 calls' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l clock-window -d 'Maximum difference between the clocks of the nodes. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l clock-jump-margin -d 'Safety margin subtracted from the validity of every lease. With at least 4 times clock_window plus 350ms, locks stay exclusive even if the clocks of a minority of nodes jump. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l default-ttl -d 'TTL of a lease if the request specifies none. The client libraries and redlockd lock always send their own. The default is capped at max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-ttl -d 'Maximum TTL of a lease, up to 168h. On Redis, change it with `redlockd reconfigure`. A node that may have lost locks usually votes again within seconds, with the help of the other nodes. Without their help, its quarantine lasts a little longer than max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l max-wait -d 'Maximum time that a request can wait for a lock' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l lock-prefix -d 'Prefix of the Redis keys of locks. Use the prefix of a Redlock library to share locks with it. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l drain-delay -d 'Time after SIGTERM during which the gateway still grants locks but /readyz fails, so that load balancers notice' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l grace -d 'Time that running requests have to finish after the drain delay' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l threads -d 'Number of threads that serve requests. 0 for one per core' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l audit -d 'Write an audit log of all lock operations to standard output, as JSON' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l log-level -d 'Log level: error, warn, info, debug or trace' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l log-format -d 'Log format: text or json' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -l json -d 'Print JSON'
complete -c redlockd -n "__fish_redlockd_using_subcommand doctor" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l timeout -d 'How long to wait for the response' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l server -d 'URL of the gateway, optionally with a path. With a comma-separated list, the next URL is tried if one does not respond [default: http://127.0.0.1:8080]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l token-file -d 'File with the bearer token. It is read for every request, unless it is a pipe [default: the token in REDLOCKD_TOKEN, or that of a GitHub job with id-token: write]' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l ca-file -d 'PEM file with CA certificates to trust, in addition to those of the system' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l cert-file -d 'PEM file with the client certificate to present' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l key-file -d 'PEM file with the private key of the client certificate' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l config -d 'TOML file with settings' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l listen -d 'Address to listen on' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l metrics-listen -d 'Second address, only for /metrics, /livez and /readyz. It needs no token and no TLS [default: none]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l tokens-file -d 'File with the callers and their permissions. `redlockd token new` adds an entry' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l tokens -d 'The content of tokens_file, for environments without files' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l jwks -d 'Public keys (JWKS) of an issuer of JSON Web Tokens: a file or a URL' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l jwt-issuer -d 'Issuer that JSON Web Tokens must have (`iss`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l jwt-audience -d 'Audience that JSON Web Tokens must have (`aud`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l jwt-grants-claim -d 'Claim with the permissions of a JSON Web Token: a list, or a space-separated string' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l hosts -d 'Names accepted in the Host header while authentication is off, besides localhost and IP addresses. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l insecure-no-auth -d 'Allow other machines to connect although authentication is off' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l tls-cert-file -d 'PEM file with the certificate of the gateway and its chain. Clients then use https' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l tls-key-file -d 'PEM file with the private key of the certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l tls-client-ca-file -d 'PEM file with CA certificates for client authentication. If set, clients must present a certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-connections -d 'Maximum number of connections. One caller can have half of them' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-requests -d 'Maximum number of concurrent requests, without health checks and metrics. Extends are refused only if they reach it by themselves' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-waiters -d 'Maximum number of requests that wait for a lock [default: three quarters of the smaller of max_requests and max_connections. That is also the maximum, so that holders can always release]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-waiters-per-lock -d 'Maximum number of requests that wait for one lock. A retry that has kept its queue position is not refused' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-waiters-per-caller -d 'Maximum number of requests of one caller that wait for locks [default: half of max_waiters]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-locks-per-caller -d 'Maximum number of locks that one caller holds through this gateway' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l rate-limit -d 'Maximum number of requests per second for each caller, by name or IP address. Extends are counted separately. 0 for no limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l node -d 'Redis or Valkey node: [NAME=]redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Repeat it for three or five nodes. Addresses with passwords belong in nodes_file, or in REDLOCKD_NODES, separated by commas. To change the list, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l nodes-file -d 'File with the address of one node on each line, instead of nodes. It is read at startup' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l node-tls-ca-file -d 'PEM file with CA certificates for rediss:// nodes [default: those of the system]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l node-tls-cert-file -d 'PEM file with the client certificate for rediss:// nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l node-tls-key-file -d 'PEM file with the private key of that client certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l data-dir -d 'Directory of the embedded node, which is used if there are no other nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l wait-on-new-data -d 'Quarantine the embedded node for max_ttl if its data directory is new, because a volume may be missing. `redlockd init` ends the wait' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l trust-persistence -d 'Let a Redis node vote at once after a restart if it writes every change to disk. Set it only if a node always restarts with its own latest data: never with a backup, never as a replica, and never with other persistence settings. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l generation -d 'Version of the shared settings. To change the nodes, lock_prefix, max_ttl, clock_window, clock_jump_margin or trust_persistence, increase it and run `redlockd reconfigure` before you restart the gateways' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l node-timeout -d 'Timeout of a call to a node, up to a quarter of the TTL. Raised to at least three round trips for a high-latency node, and to at least 1s for the embedded node. With several nodes, at most twice clock_window [default: 1s with trust_persistence, otherwise 100ms]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l node-concurrency -d 'Number of concurrent calls to each node. A call carries up to 64 commands, or up to 1024 to a slow node. A high-latency node (network round trip above 5 ms, not counting syncs) gets up to 16 calls' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l clock-window -d 'Maximum difference between the clocks of the nodes. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l clock-jump-margin -d 'Safety margin subtracted from the validity of every lease. With at least 4 times clock_window plus 350ms, locks stay exclusive even if the clocks of a minority of nodes jump. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l default-ttl -d 'TTL of a lease if the request specifies none. The client libraries and redlockd lock always send their own. The default is capped at max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-ttl -d 'Maximum TTL of a lease, up to 168h. On Redis, change it with `redlockd reconfigure`. A node that may have lost locks usually votes again within seconds, with the help of the other nodes. Without their help, its quarantine lasts a little longer than max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l max-wait -d 'Maximum time that a request can wait for a lock' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l lock-prefix -d 'Prefix of the Redis keys of locks. Use the prefix of a Redlock library to share locks with it. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l drain-delay -d 'Time after SIGTERM during which the gateway still grants locks but /readyz fails, so that load balancers notice' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l grace -d 'Time that running requests have to finish after the drain delay' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l threads -d 'Number of threads that serve requests. 0 for one per core' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l audit -d 'Write an audit log of all lock operations to standard output, as JSON' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l log-level -d 'Log level: error, warn, info, debug or trace' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -l log-format -d 'Log format: text or json' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand healthcheck" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l raw -d 'Measure nodes directly, without a gateway, but with the settings in the environment. Without addresses, those in REDLOCKD_NODES or REDLOCKD_NODES_FILE are used, which may have passwords' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l connections -d 'Number of connections, at most 10000. Each acquires and releases a lock in a loop' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l duration -d 'How long to measure' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l wait -d 'Let each request wait this long for the lock [default: no wait]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l server -d 'URL of the gateway, optionally with a path. With a comma-separated list, the next URL is tried if one does not respond [default: http://127.0.0.1:8080]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l token-file -d 'File with the bearer token. It is read for every request, unless it is a pipe [default: the token in REDLOCKD_TOKEN, or that of a GitHub job with id-token: write]' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l ca-file -d 'PEM file with CA certificates to trust, in addition to those of the system' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l cert-file -d 'PEM file with the client certificate to present' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l key-file -d 'PEM file with the private key of the client certificate' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l shared -d 'Use one lock for all connections, instead of one for each'
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -l json -d 'Print JSON'
complete -c redlockd -n "__fish_redlockd_using_subcommand bench" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l config -d 'TOML file with settings' -r -F
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l listen -d 'Address to listen on' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l metrics-listen -d 'Second address, only for /metrics, /livez and /readyz. It needs no token and no TLS [default: none]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l tokens-file -d 'File with the callers and their permissions. `redlockd token new` adds an entry' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l tokens -d 'The content of tokens_file, for environments without files' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l jwks -d 'Public keys (JWKS) of an issuer of JSON Web Tokens: a file or a URL' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l jwt-issuer -d 'Issuer that JSON Web Tokens must have (`iss`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l jwt-audience -d 'Audience that JSON Web Tokens must have (`aud`)' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l jwt-grants-claim -d 'Claim with the permissions of a JSON Web Token: a list, or a space-separated string' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l hosts -d 'Names accepted in the Host header while authentication is off, besides localhost and IP addresses. Repeatable' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l insecure-no-auth -d 'Allow other machines to connect although authentication is off' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l tls-cert-file -d 'PEM file with the certificate of the gateway and its chain. Clients then use https' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l tls-key-file -d 'PEM file with the private key of the certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l tls-client-ca-file -d 'PEM file with CA certificates for client authentication. If set, clients must present a certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-connections -d 'Maximum number of connections. One caller can have half of them' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-requests -d 'Maximum number of concurrent requests, without health checks and metrics. Extends are refused only if they reach it by themselves' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-waiters -d 'Maximum number of requests that wait for a lock [default: three quarters of the smaller of max_requests and max_connections. That is also the maximum, so that holders can always release]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-waiters-per-lock -d 'Maximum number of requests that wait for one lock. A retry that has kept its queue position is not refused' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-waiters-per-caller -d 'Maximum number of requests of one caller that wait for locks [default: half of max_waiters]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-locks-per-caller -d 'Maximum number of locks that one caller holds through this gateway' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l rate-limit -d 'Maximum number of requests per second for each caller, by name or IP address. Extends are counted separately. 0 for no limit' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l node -d 'Redis or Valkey node: [NAME=]redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]. Repeat it for three or five nodes. Addresses with passwords belong in nodes_file, or in REDLOCKD_NODES, separated by commas. To change the list, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l nodes-file -d 'File with the address of one node on each line, instead of nodes. It is read at startup' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l node-tls-ca-file -d 'PEM file with CA certificates for rediss:// nodes [default: those of the system]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l node-tls-cert-file -d 'PEM file with the client certificate for rediss:// nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l node-tls-key-file -d 'PEM file with the private key of that client certificate' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l data-dir -d 'Directory of the embedded node, which is used if there are no other nodes' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l wait-on-new-data -d 'Quarantine the embedded node for max_ttl if its data directory is new, because a volume may be missing. `redlockd init` ends the wait' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l trust-persistence -d 'Let a Redis node vote at once after a restart if it writes every change to disk. Set it only if a node always restarts with its own latest data: never with a backup, never as a replica, and never with other persistence settings. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l generation -d 'Version of the shared settings. To change the nodes, lock_prefix, max_ttl, clock_window, clock_jump_margin or trust_persistence, increase it and run `redlockd reconfigure` before you restart the gateways' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l node-timeout -d 'Timeout of a call to a node, up to a quarter of the TTL. Raised to at least three round trips for a high-latency node, and to at least 1s for the embedded node. With several nodes, at most twice clock_window [default: 1s with trust_persistence, otherwise 100ms]' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l node-concurrency -d 'Number of concurrent calls to each node. A call carries up to 64 commands, or up to 1024 to a slow node. A high-latency node (network round trip above 5 ms, not counting syncs) gets up to 16 calls' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l clock-window -d 'Maximum difference between the clocks of the nodes. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l clock-jump-margin -d 'Safety margin subtracted from the validity of every lease. With at least 4 times clock_window plus 350ms, locks stay exclusive even if the clocks of a minority of nodes jump. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l default-ttl -d 'TTL of a lease if the request specifies none. The client libraries and redlockd lock always send their own. The default is capped at max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-ttl -d 'Maximum TTL of a lease, up to 168h. On Redis, change it with `redlockd reconfigure`. A node that may have lost locks usually votes again within seconds, with the help of the other nodes. Without their help, its quarantine lasts a little longer than max_ttl' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l max-wait -d 'Maximum time that a request can wait for a lock' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l lock-prefix -d 'Prefix of the Redis keys of locks. Use the prefix of a Redlock library to share locks with it. To change it, see generation' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l drain-delay -d 'Time after SIGTERM during which the gateway still grants locks but /readyz fails, so that load balancers notice' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l grace -d 'Time that running requests have to finish after the drain delay' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l threads -d 'Number of threads that serve requests. 0 for one per core' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l audit -d 'Write an audit log of all lock operations to standard output, as JSON' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l log-level -d 'Log level: error, warn, info, debug or trace' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l log-format -d 'Log format: text or json' -r
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -l json -d 'Print JSON'
complete -c redlockd -n "__fish_redlockd_using_subcommand config" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand openapi" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand completions" -s h -l help -d 'Print help'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "serve" -d 'Serve locks over HTTP (default)'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "init" -d 'Skip the initial quarantine of servers that never granted a lock, or end a later one with --give-up-leases'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "reconfigure" -d 'Change the nodes or their settings in seconds, and keep the leases'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "lock" -d 'Wait for a lock, and run a command while holding it'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "locks" -d 'List the locks that are held'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "show" -d 'Show who holds a lock. Exit code 0: held, 1: free, 2: unknown'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "release" -d 'Release a lock, by its lease id or by force'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "token" -d 'Create API tokens for callers'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "doctor" -d 'Check the nodes without changing a lock. Exit code 0: no findings, 1: warnings, 2: unsafe, 3: not checked'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "healthcheck" -d 'Check that a gateway is ready, by default the one that the settings describe. Exit code 0: ready'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "bench" -d 'Measure throughput and latency of a gateway or of the nodes'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "config" -d 'Print the configuration and where each value comes from, without passwords'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "openapi" -d 'Print the OpenAPI document'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "completions" -d 'Print the completion script for a shell'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and not __fish_seen_subcommand_from serve init reconfigure lock locks show release token doctor healthcheck bench config openapi completions help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c redlockd -n "__fish_redlockd_using_subcommand help; and __fish_seen_subcommand_from token" -f -a "new" -d 'Print a new token. Its hash and its permissions go to --file, or to standard error'
