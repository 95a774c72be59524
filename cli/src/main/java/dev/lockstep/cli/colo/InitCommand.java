package dev.lockstep.cli.colo;

import static dev.lockstep.cli.server.ServiceFiles.FIRST_PORT;
import static dev.lockstep.cli.server.ServiceFiles.line;
import static dev.lockstep.cluster.setup.SystemServices.CLIENT_GROUP;

import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.MemberArgument;
import dev.lockstep.cli.common.ScrubOptions;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.cli.server.StorageDropIn;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep colo init`.
@Command(
        name = "init",
        description = {
            "Write the configuration and the key for a new replicated volume or fault-tolerant VM.",
            "",
            "Run this on HOST_A. It writes that host's files to DIR and the files for HOST_B to"
                    + " DIR/NAME.peer, and prints the remaining steps. It starts nothing, does not"
                    + " touch the disks, and never overwrites a file.",
            "",
            "With three to five hosts it needs --arbiter, and the files for each other host are in DIR/NAME.peer/HOST."
        },
        footer = {"", "Example:", "  lockstep colo init --name vm1 --disk /dev/vg0/vm1 alpha bravo"})
final class InitCommand implements Callable<Integer> {
    private static final Pattern HOST_NAME = Pattern.compile("\\w[\\w.-]*");
    private static final Pattern IPV4 = Pattern.compile("[0-9.]+");
    private static final Pattern IPV6 = Pattern.compile("\\[?([\\p{XDigit}.]*:[\\p{XDigit}.]*:[\\p{XDigit}:.]*)]?");

    /// An image that is not a path, such as `rbd:pool/image`.
    private static final Pattern PROTOCOL = Pattern.compile("(?s)[\\w+]+:.*");

    @Option(
            names = "--name",
            required = true,
            paramLabel = "NAME",
            description = "The pair's name: " + ServiceFiles.NAME_HELP + ".")
    private String name = "";

    @Option(
            names = "--disk",
            required = true,
            paramLabel = "[NAME[:FMT]=]IMAGE",
            description = "The disk on HOST_A, as for 'colo node'. Repeat the option for several disks.")
    private List<Disk> disks = new ArrayList<>();

    @Option(
            names = "--peer-disk",
            paramLabel = "[NAME[:FMT]=]IMAGE",
            description =
                    "The disk on the other hosts, once for each --disk; or once for each --disk and each other host, in their order. Default: the same path.")
    private List<Disk> peerDisks = new ArrayList<>();

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description =
                    "The format of the disks. Default: raw for devices and *.raw; otherwise detected at start-up.")
    private @Nullable String format;

    @Option(
            names = "--port",
            paramLabel = "PORT",
            description = "The first of three ports: replication, monitor, and the local status page. Default: the"
                    + " first three from " + FIRST_PORT + " on that no pair or quorum in DIR uses.")
    private @Nullable Integer port;

    @Option(
            names = "--arbiter",
            paramLabel = "etcd://HOST:PORT,...",
            description = "An etcd cluster, for automatic failover. Default: manual failover.")
    private @Nullable String arbiter;

    @Option(
            names = "--min-replicas",
            paramLabel = "COUNT",
            description =
                    "Hold writes while fewer copies are in sync. Default: 2 for more than two hosts. Two hosts hold"
                            + " writes while the secondary is silent, unless they have an arbiter.")
    private @Nullable Integer minReplicas;

    @Option(names = "--vm", description = "Configure the pair for `lockstep vm` instead of `lockstep colo node`.")
    private boolean vm;

    @Option(
            names = "--dir",
            paramLabel = "DIR",
            description = "The configuration directory, on both hosts. " + ServiceFiles.DIRECTORY_HELP)
    private @Nullable Path chosenDirectory;

    @Mixin
    private ScrubOptions scrub = new ScrubOptions();

    @Mixin
    private KeyFileOption keyFile = new KeyFileOption();

    @Parameters(index = "0", paramLabel = "HOST_A", description = "The name or IP address of this host.")
    private String hostA = "";

    @Parameters(
            index = "1..*",
            arity = "1..*",
            paramLabel = "HOST_B",
            description = "The names or IP addresses of the other hosts.")
    private List<String> others = new ArrayList<>();

    @Override
    public Integer call() throws IOException, InterruptedException {
        checkArguments();
        Path directory = directory();
        Path peerDirectory = files().file(".peer");
        files().requireUnused("pair");
        int first = port == null ? files().freePorts() : port;
        String own = options(hostA, disks, first);
        List<String> theirs = others.stream()
                .map(other -> options(other, disksOf(other), first))
                .toList();
        String key = files().newKey();
        Files.createDirectories(directory);
        EncryptionKey diskKey = keyFile.readOrCreate(Disks.files(disks));
        if (diskKey != null) {
            boolean _ = files().storeDiskKey(files().diskKeyFile(keyFile.file()), diskKey);
        }
        // No service of this host needs the second copy of the key.
        Files.createDirectory(
                peerDirectory, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
        for (String other : others) {
            write(Files.createDirectories(directoryOf(other, peerDirectory)), theirs.get(others.indexOf(other)), key);
            if (diskKey != null) {
                files().create(directoryOf(other, peerDirectory).resolve(name + ".key"), diskKey.text());
            }
        }
        write(directory, own, key);
        if (hasDropIn()) {
            boolean _ = new StorageDropIn(unit()).cover(protectedImages());
            SystemServices.run("systemctl", "daemon-reload");
        }
        printSteps(peerDirectory, first);
        return 0;
    }

    private void checkArguments() {
        if (vm && keyFile.file() != null) {
            throw new UsageError("--key-file does not apply to --vm; let the guest encrypt its disk");
        }
        files().check("--name", port);
        Set<String> distinct = new HashSet<>();
        for (String each : hosts()) {
            if (!distinct.add(host(each).toLowerCase(Locale.ROOT))) {
                throw new UsageError("the host '%s' is given twice: name different hosts".formatted(each));
            }
        }
        if (hosts().size() > Membership.MEMBERS_MAX || (vm && !isPair())) {
            throw new UsageError("%d hosts are too many: a %s has at most %d"
                    .formatted(hosts().size(), vm ? "fault-tolerant VM" : "volume", vm ? 2 : Membership.MEMBERS_MAX));
        }
        if (!isPair() && arbiter == null) {
            throw new UsageError("more than two hosts need an arbiter: pass --arbiter etcd://HOST:PORT,...");
        }
        if (minReplicas != null && (vm || minReplicas < 1 || minReplicas > hosts().size())) {
            throw new UsageError(
                    vm
                            ? "--min-replicas does not apply to --vm"
                            : "--min-replicas must be between 1 and %d, the number of hosts".formatted(hosts().size()));
        }
        if (!List.of(0, disks.size(), disks.size() * others.size()).contains(peerDisks.size())) {
            throw new UsageError("pass --peer-disk once for each --disk, %sor not at all"
                    .formatted(isPair() ? "" : "once for each --disk and each other host, "));
        }
    }

    private List<String> hosts() {
        return Stream.concat(Stream.of(hostA), others.stream()).toList();
    }

    private boolean isPair() {
        return others.size() == 1;
    }

    private List<Disk> disksOf(String other) {
        if (peerDisks.isEmpty()) {
            return disks;
        }
        int first = others.indexOf(other) * disks.size() % peerDisks.size();
        return peerDisks.subList(first, first + disks.size());
    }

    private Path directoryOf(String other, Path peerDirectory) {
        return isPair()
                ? peerDirectory
                : peerDirectory.resolve(member(other, FIRST_PORT).name());
    }

    private static Member member(String host, int port) {
        return UsageError.checked(() -> MemberArgument.parse(host(host), port));
    }

    private ServiceFiles files() {
        return ServiceFiles.in(chosenDirectory, name);
    }

    private Path directory() {
        return files().directory();
    }

    private boolean isService() {
        return files().isService();
    }

    /// Returns a host as it is written before `:PORT`.
    private static String host(String text) {
        Matcher ipv6 = IPV6.matcher(text);
        if (ipv6.matches()) {
            return "[" + ipv6.group(1) + "]";
        }
        if (!HOST_NAME.matcher(text).matches()) {
            throw new UsageError(
                    "'%s' is not a host name or an IP address; to choose ports, use --port".formatted(text));
        }
        return text;
    }

    /// Returns the configuration file of the node on the host `self`.
    private String options(String self, List<Disk> given, int first) {
        boolean isAddress = IPV4.matcher(self).matches() || IPV6.matcher(self).matches();
        List<String> images = given.stream().map(InitCommand::image).toList();
        List<String> lines = new ArrayList<>();
        String peer = self.equals(hostA) ? others.getFirst() : hostA;
        lines.add("# Options of `lockstep %s` on %s.".formatted(vm ? "vm" : "colo node", self)
                + (isPair() ? " Its peer is %s.".formatted(peer) : ""));
        lines.add(line("name", name));
        lines.add(line("mode", vm ? "colo" : "sync"));
        given.forEach(disk -> lines.add(line("disk", argument(disk))));
        if (format != null || images.stream().allMatch(image -> image.startsWith("/dev/") || image.endsWith(".raw"))) {
            lines.add(line("format", format == null ? "raw" : format));
        }
        if (!isFile(images.getFirst())) {
            lines.add(line("state", files().stateFile(".state")));
        }
        if (keyFile.file() != null) {
            lines.add(line("key-file", files().diskKeyFile(self.equals(hostA) ? keyFile.file() : null)));
        }
        lines.add(line("export", "unix:" + socket()));
        if (isService() && !vm) {
            lines.add(line("socket-group", CLIENT_GROUP));
        }
        lines.add("");
        if (isPair()) {
            // A host's own name often resolves to a loopback address there, so a name is not bound.
            String local = isAddress ? host(self) : PairWildcard.forHosts(self, peer);
            lines.add(line("listen", local + ":" + first));
            lines.add(line("monitor", local + ":" + (first + 1)));
            lines.add(line("peer", host(peer) + ":" + first));
            lines.add(line("peer-monitor", host(peer) + ":" + (first + 1)));
        } else {
            lines.add(line("node", member(self, first).name()));
            hosts().forEach(each -> lines.add(line("member", MemberArgument.format(member(each, first)))));
        }
        if (holdsOnSilence()) {
            lines.add("# wait: hold writes while the peer is silent, so that a failover loses none.");
            lines.add("# continue: keep writing without the peer; a failover then needs --force.");
            lines.add(line("on-peer-loss", "wait"));
        } else if (minReplicas != null) {
            lines.add(
                    isPair()
                            ? line("on-peer-loss", minReplicas == 1 ? "continue" : "stop")
                            : line("min-replicas", minReplicas));
        }
        scrub.given().forEach((key, value) -> lines.add(line(key, value)));
        lines.add(line("tls-psk", directory().resolve(name + ".psk")));
        lines.add(line("tls-username", name));
        if (arbiter != null) {
            lines.add(line("arbiter", arbiter));
        }
        lines.add("");
        lines.add("# Status page, /metrics and /healthz");
        lines.add(line("metrics", (isAddress && self.startsWith("127.") ? self : "127.0.0.1") + ":" + (first + 2)));
        return String.join("\n", lines) + "\n";
    }

    /// Whether the default applies by which a primary holds its writes for a silent peer.
    private boolean holdsOnSilence() {
        return arbiter == null && minReplicas == null && !vm;
    }

    private Path socket() {
        return files().socket(".sock");
    }

    /// Returns the value of a `disk` line.
    private static String argument(Disk disk) {
        String format = disk.format() == null ? "" : ":" + disk.format();
        return (disk.name().isEmpty() ? "" : disk.name() + format + "=") + image(disk);
    }

    /// Returns the image of a `--disk`, with an absolute path.
    private static String image(Disk disk) {
        String image = disk.image();
        if (image.isEmpty()) {
            throw new UsageError("--disk '%s' names no image".formatted(disk.name() + "="));
        }
        return PROTOCOL.matcher(image).matches()
                ? image
                : Path.of(image).toAbsolutePath().toString();
    }

    private static boolean isFile(String image) {
        return image.startsWith("/") && !image.startsWith("/dev/");
    }

    private void write(Path target, String options, String key) throws IOException {
        files().create(target.resolve(name + ".psk"), key);
        files().create(target.resolve(name + ServerConfig.PAIR_SUFFIX), options);
        if (isService() && !vm) {
            files().create(target.resolve(name + ".conf"), files().unitCommand("colo node", ServerConfig.PAIR_SUFFIX));
        }
    }

    /// Returns the images of all hosts that the unit's sandbox would protect.
    private List<Path> protectedImages() {
        return Stream.concat(disks.stream(), peerDisks.stream())
                .map(InitCommand::image)
                .filter(InitCommand::isFile)
                .map(Path::of)
                .filter(it -> isService() && !it.startsWith(SystemServices.DATA))
                .toList();
    }

    private boolean hasDropIn() {
        return !protectedImages().isEmpty() && SystemServices.isConfigurable();
    }

    /// Returns the commands that copy the files of another host there.
    private String copyCommands(String other, Path peerDirectory) {
        String files = "scp -p %s/* %s"
                .formatted(
                        ShellWords.quoted(directoryOf(other, peerDirectory)),
                        ShellWords.quoted(host(other) + ":" + directory() + "/"));
        return hasDropIn()
                ? "%s\n     scp -pr %s %s"
                        .formatted(
                                files,
                                new StorageDropIn(unit()).directory(),
                                ShellWords.quoted(host(other) + ":" + SystemServices.UNITS + "/"))
                : files;
    }

    private String config() {
        return ShellWords.quoted(directory().resolve(name + ServerConfig.PAIR_SUFFIX));
    }

    /// Returns the name of the systemd unit.
    private String unit() {
        return (vm ? "lockstep-vm@" : "lockstep@") + name;
    }

    private String startCommand() {
        if (isService()) {
            return ServiceFiles.enableCommand(unit());
        }
        return vm
                ? "lockstep vm --config %s -- qemu-system-x86_64 ARGUMENT...".formatted(config())
                : "lockstep colo node --config " + config();
    }

    /// Returns what the service of a virtual machine needs besides the written files.
    private String serviceOfVm() {
        return """
                On both hosts, write QEMU's command line to %s/%s.qemu as QEMU="...", and install the service:
                     cp /usr/share/doc/lockstep/examples/lockstep-vm@.service /etc/systemd/system/
                """.formatted(directory(), name);
    }

    private void printSteps(Path peerDirectory, int first) {
        String pair = files().selector(ServerConfig.PAIR_SUFFIX);
        System.out.printf(
                """
                Wrote the configuration of %1$s to %3$s, and that of %2$s to %4$s.
                The disks must exist on %14$s hosts, and none may be smaller than the one with the data. Allow TCP ports %9$d and %10$d between the hosts.
                %13$s
                1. Copy the configuration and the key to %2$s:
                     %5$s
                2. Start the node on %1$s:
                     %6$s
                3. Start the node on %2$s:
                     %6$s
                4. Promote the node whose data you want to keep. Each other disk must be blank, or a copy of it.
                     lockstep %12$s %7$s

                %8$s
                'lockstep colo status %7$s' and the status page on port %11$d show the progress of the first resync.
                """,
                hostA,
                String.join(", ", others),
                directory(),
                peerDirectory,
                others.stream().map(other -> copyCommands(other, peerDirectory)).collect(Collectors.joining("\n     ")),
                startCommand(),
                pair,
                vm
                        ? "The guest then boots. 'lockstep vm status --wait %s' waits until it is protected."
                                .formatted(pair)
                        : "Then connect the guest to %s on %s host.".formatted(socket(), isPair() ? "either" : "any"),
                first,
                first + 1,
                first + 2,
                vm ? "vm promote" : "colo promote",
                vm && isService() ? serviceOfVm() : "",
                isPair() ? "both" : "all");
        if (holdsOnSilence()) {
            System.out.printf("""
                    If the secondary falls silent, writes wait until it is back or you run 'lockstep colo continue %s'.
                    A failover therefore loses no write. To avoid the wait, add an arbiter, or set 'on-peer-loss = continue'
                    on both hosts; a failover then needs --force, and may lose writes.
                    """, pair);
        }
        if (isService()) {
            if (!vm) {
                System.out.printf("Clients other than root must be in the group %s.%n", CLIENT_GROUP);
            }
            disks.stream()
                    .map(InitCommand::image)
                    .filter(InitCommand::isFile)
                    .forEach(image -> System.out.printf(
                            "The user lockstep must be able to write %s and its directory.%n", image));
        }
    }
}
