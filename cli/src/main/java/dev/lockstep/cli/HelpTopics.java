package dev.lockstep.cli;

import java.util.List;
import java.util.stream.Stream;

/// The headings of the options in `--help`, and the guide of each command. An entry applies to the commands that it
/// names and to their subcommands.
final class HelpTopics {
    /// @param commands separated by commas; empty for all
    /// @param options long names without dashes, separated by spaces, in the order of the help
    record Section(String commands, String heading, String options) {
        List<String> names() {
            return Stream.of(options.split(" ")).map(it -> "--" + it).toList();
        }
    }

    /// @param page the name of a page in `docs`
    record Guide(String commands, String page) {}

    private static final String NODES = "colo node,colo primary,colo secondary,vm run";
    private static final String TLS = "tls-certificates tls-psk tls-username tls-hostname";
    private static final String SERVERS = NODES + ",colo attach,nbd,daemon,hub serve,agent,cluster serve,backup serve";

    /// In the order of the help. An option belongs to the first section that names it. Others precede all sections.
    static final List<Section> SECTIONS = List.of(
            new Section("vm run", "Guest", "checkpoint-interval network guest-timeout shutdown-timeout run-dir"),
            new Section(NODES, "Disk", "name disk format state key-file io-timeout"),
            new Section(
                    NODES, "Peers", "listen peer peer-monitor secondary secondary-monitor node member min-replicas"),
            new Section(NODES, "Clients", "export vhost-user-blk client-timeout"),
            new Section(NODES, "Replication", "mode sync auto-resync resync-rate keep-diverged force"),
            new Section(NODES + ",nbd,daemon", "Scrubs", "scrub-interval scrub-rate verify-every"),
            new Section(NODES, "Checkpoints", "checkpoint-every buffers buffer-limit durable on-full-buffers"),
            new Section(
                    NODES,
                    "Failover",
                    "heartbeat-timeout on-peer-loss arbiter arbiter-password arbiter-certificates fence fence-delay"
                            + " primary-follows-writer on-promote on-demote hook-timeout"),
            new Section(
                    "nbd",
                    "Image",
                    "format image-opts offset read-only snapshot load-snapshot cache nocache aio discard detect-zeroes"
                            + " partition sector-size allow-url allow-path allow-outdated"),
            new Section("nbd", "Export", "export-name description bitmap allocation-depth minimum-block resize"),
            new Section("nbd", "Listening", "socket bind port listen stdio shared persistent handshake-limit"),
            new Section("nbd", "Process", "fork pid-file run exit-with-parent trace"),
            new Section("nbd", "Client mode", "list connect disconnect force"),
            new Section("nbd", "Testing clients", "degrade fault"),
            new Section("nbd", "Security", "allow-from object tls-creds tls-authz tls-hostname"),
            new Section(
                    "daemon",
                    "Objects",
                    "blockdev export nbd-server device object allow-url allow-path allow-outdated"),
            new Section("daemon", "Process", "pidfile daemonize trace"),
            new Section("agent", "Disks", "name disk format nocache export state"),
            new Section("agent", "Replication", "hub freeze-hook"),
            new Section("hub serve", "Replicas", "dir keep space max-lag"),
            new Section("hub serve", "Addresses", "listen export"),
            new Section("cluster init,cluster join,cluster serve", "Host", "name pool zone capacity witness"),
            new Section(
                    "cluster init,cluster join,cluster serve",
                    "Addresses",
                    "address listen export control former-address"),
            new Section(
                    "cluster init,cluster join,cluster serve",
                    "etcd",
                    "etcd-hosts etcd etcd-password etcd-certificates"),
            new Section("backup schedule,snapshot schedule", "Times", "every at time-zone"),
            new Section("backup,snapshot", "Retention", "keep-last keep-hourly keep-daily keep-weekly keep-monthly"),
            new Section(SERVERS, "Security", "socket-group socket-mode " + TLS + " insecure"),
            new Section(SERVERS, "Monitoring", "monitor chardev metrics"),
            new Section(SERVERS, "General", "config"),
            new Section("backup run,colo,vm,top,ctl", "Connection", "pair volume"),
            new Section("", "Connection", "monitor config " + TLS),
            new Section("", "General", "verbose help version"));

    /// The first that applies is the command's guide.
    static final List<Guide> GUIDES = List.of(
            new Guide("nbd,info,copy", "serve"),
            new Guide("daemon,ctl", "daemon"),
            new Guide("img,io", "images"),
            new Guide("quorum,demo quorum", "quorum"),
            new Guide("colo primary,colo secondary,colo checkpoint,colo resync,colo attach", "replication-reference"),
            new Guide("colo member", "replication-members"),
            new Guide("colo", "replication"),
            new Guide("vm,demo vm", "ft-vm"),
            new Guide("cluster drive", "drives"),
            new Guide(
                    "cluster recover,cluster add-etcd,volume recover,volume restore-blocks,volume use-reserve",
                    "cluster-recovery"),
            new Guide(
                    "cluster status,cluster events,cluster set,cluster drain,cluster resume,cluster remove,cluster shutdown,"
                            + "cluster rotate-key,volume status,volume resize,volume move,volume verify,volume delete",
                    "cluster-operations"),
            new Guide("cluster set-address", "cluster-network"),
            new Guide("volume unlock", "encryption"),
            new Guide("cluster serve-mounts,volume mount,volume unmount,volume map,volume unmap", "mounts"),
            new Guide("cluster,volume,demo cluster", "cluster"),
            new Guide("snapshot", "snapshots"),
            new Guide("guest", "guests"),
            new Guide("csi", "csi"),
            new Guide("backup schedule", "cluster-backup"),
            new Guide("backup", "backup"),
            new Guide("hub,agent", "hub"),
            new Guide("disk", "disk"),
            new Guide("top", "monitoring"),
            new Guide("demo", "replication"),
            new Guide("", "README"));

    private HelpTopics() {}

    /// Whether an entry applies to a command, whose name begins with that of the program.
    static boolean applies(String commands, String qualifiedName) {
        return commands.isEmpty()
                || Stream.of(commands.split(","))
                        .anyMatch(it -> (qualifiedName + " ").startsWith("lockstep " + it + " "));
    }
}
