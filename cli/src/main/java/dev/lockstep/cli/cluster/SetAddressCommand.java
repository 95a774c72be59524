package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.setup.AddressChange;
import dev.lockstep.cluster.setup.AddressChange.Settings;
import dev.lockstep.cluster.setup.HostSetup;
import dev.lockstep.cluster.setup.ManagedEtcd;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep cluster set-address`.
@Command(
        name = "set-address",
        description = {
            "Change the address at which the other hosts reach this one.",
            "",
            "Run it as root, on one host at a time. The old address may be gone already. It restarts this host's service and its member of etcd,"
                    + " while the other hosts serve. The replicas receive only the writes that they have missed.",
            "",
            "If the command is interrupted, run it again. To go back, run it with the old address. If LOCKSTEP_CONFIG_DIR is set, it prints"
                    + " what to restart."
        },
        footer = {"", "Example:", "  lockstep cluster set-address 10.1.0.11"})
final class SetAddressCommand implements Callable<Integer> {
    @Parameters(paramLabel = "IP[:PORT]", description = "An address of this host. Default port: the present one.")
    private String address = "";

    @Option(
            names = "--force",
            description =
                    "Proceed even if another host is offline, or if guests, mounts, volumes or etcd have to wait for the restart.")
    private boolean force;

    @Override
    public Integer call() throws IOException, InterruptedException {
        checkClientAddresses(ClusterOption.readDefault());
        Path directory = Objects.requireNonNull(ClusterOption.defaultFile().getParent());
        if (SystemServices.manages(directory)) {
            SystemServices.check(false);
        }
        HostSetup.withLock(directory, () -> run(directory));
        return 0;
    }

    /// These options may be in another network, so they do not follow the address.
    static void checkClientAddresses(ServerConfig file) throws IOException {
        for (String option : List.of("export", "metrics")) {
            String value = Objects.toString(file.get("--" + option), "");
            if (HostAddress.isMissing(value.substring(0, Math.max(0, value.lastIndexOf(':'))))) {
                throw new IOException(
                        "cannot change the address: the service would not start with '%s = %s', because this host does not have that address; correct it in %s"
                                .formatted(option, value, file));
            }
        }
    }

    private void run(Path directory) throws IOException, InterruptedException {
        HostConfig config = ServeCommand.parse(
                List.of(OptionFile.OPTION, ClusterOption.defaultFile().toString()));
        Address.Tcp target = HostAddress.parse(
                "the address",
                address,
                config.listen() instanceof Address.Tcp tcp ? tcp.port() : SetupOptions.PORT_DEFAULT);
        AddressChange change =
                new AddressChange(config, new LocalMachine(directory, config), Network.of(config.tls()), target);
        if (change.begin(
                ClusterSetup.savedCatalog(config, Storage.of(config.name(), SystemServices.driveList(config))),
                force)) {
            Set<String> printed = new HashSet<>();
            Waiting.until(change::complete, line -> {
                if (printed.add(line)) {
                    System.err.println("lockstep cluster set-address: " + line);
                }
            });
            System.out.printf("%s has the address %s.%n", config.name(), target);
        }
    }

    private record LocalMachine(Path directory, HostConfig config) implements AddressChange.Machine {
        @Override
        public boolean hasAddress(String ip) throws IOException {
            return !HostAddress.isMissing(ip);
        }

        @Override
        public Closeable listen(Address.Tcp address) throws IOException {
            QmpServer monitor = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
            Address _ = monitor.listen(address, config.tls().server(address));
            return monitor::close;
        }

        @Override
        public boolean hasMemberAt(Address.Tcp member) throws IOException {
            return ManagedEtcd.isConfiguredAt(directory, member);
        }

        @Override
        public void stop() throws IOException, InterruptedException {
            if (SystemServices.manages(directory)) {
                SystemServices.suspend();
            }
        }

        /// The configuration comes last, so that the service announces no address for which etcd is not prepared.
        @Override
        public void write(Settings next) throws IOException {
            Map<String, List<?>> options = new HashMap<>(Map.of(
                    "--listen",
                    List.of(next.listen()),
                    "--monitor",
                    List.of(next.monitor()),
                    "--former-address",
                    next.former()));
            ManagedEtcd etcd = next.etcd();
            if (etcd != null) {
                SetupFiles files = new SetupFiles();
                if (next.member() != null) {
                    etcd.renumberMember(files, directory, next.member());
                }
                // A host without a member needs them for `cluster add-etcd`.
                files.write(ManagedEtcd.settingsFile(directory).resolveSibling(KeyFiles.SOURCES), sources(etcd));
                HostKeys keys = Objects.requireNonNull(config.keys());
                SystemServices.keyFiles(
                                keys.files().keyFile(),
                                keys.files().certificates(),
                                next.listen().host())
                        .write(files, keys.ring());
                options.put(EtcdOptions.URL, List.of(etcd.url()));
            }
            OptionFile.replace(ClusterOption.defaultFile(), options);
        }

        /// Returns the addresses from which this host reaches the members, and its own until the restart.
        private String sources(ManagedEtcd etcd) {
            Set<String> sources =
                    new TreeSet<>(Set.of(EtcdMembers.ip(config.listen().toString())));
            for (Address.Tcp member : etcd.members()) {
                try {
                    sources.add(HostAddress.facing(member));
                } catch (IOException _) {
                    // A member without a route receives no connection.
                }
            }
            return String.join("\n", sources) + "\n";
        }

        @Override
        public boolean start(Settings next) throws IOException, InterruptedException {
            if (SystemServices.manages(directory)) {
                SystemServices.resume(next.member() != null);
                return true;
            }
            System.out.printf(
                    "Wrote the new address of %s. Stop these programs, start them again, and then repeat this command:%n",
                    config.name());
            if (next.member() != null) {
                System.out.println("  " + EtcdOptions.startCommand(directory));
            }
            System.out.printf("  lockstep cluster serve --config %s%n", ShellWords.quoted(ClusterOption.defaultFile()));
            return false;
        }
    }
}
