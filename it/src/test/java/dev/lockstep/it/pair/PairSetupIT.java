package dev.lockstep.it.pair;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.cli.demo.CountingGuest;
import dev.lockstep.it.Browser;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import dev.lockstep.it.vm.VmRig;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Sets up and runs a pair with `colo init`. Both hosts are loopback addresses in a network namespace.
@NeedsRoot
@Isolated("boots an emulated guest")
class PairSetupIT {
    /// No node fails here, and a busy machine can stall one for longer than the default of one second.
    private static final String HEARTBEAT_TIMEOUT = "--heartbeat-timeout=120";

    @TempDir
    private Path directory;

    /// Runs a command with `directory` as the configuration directory.
    private Peer.Result run(Namespace network, String command) {
        ProcessBuilder builder = new ProcessBuilder(network.lockstep(command.split(" ", -1)));
        builder.environment().put("LOCKSTEP_CONFIG_DIR", directory.toString());
        return Peer.run(builder.directory(directory.toFile()), Lockstep.RUN_LIMIT);
    }

    @Test
    void the_written_files_run_a_pair_that_is_controlled_by_name() throws Exception {
        byte[] data = new byte[1 << 20];
        new Random(1).nextBytes(data);
        Files.write(directory.resolve("a.raw"), data);
        Path copy = Files.write(directory.resolve("b.raw"), new byte[data.length]);
        try (Namespace network = new Namespace()) {
            network.run("ip", "link", "set", "lo", "up").expectSuccess();
            String init = "colo init --name vm1 --disk a.raw --peer-disk b.raw 127.0.0.1 127.0.0.2";
            assertTrue(run(network, init).expectSuccess().output().contains("lockstep colo promote vm1\n"));
            for (String file : List.of("vm1.psk", "vm1.pair")) {
                assertEquals(
                        "rw-------",
                        PosixFilePermissions.toString(Files.getPosixFilePermissions(directory.resolve(file))));
            }
            assertTrue(run(network, init).expectErrorLine().contains("vm1.pair exists"));
            run(network, init.replace("vm1", "vm2")).expectSuccess();
            assertTrue(Files.readString(directory.resolve("vm2.pair")).contains("listen = 127.0.0.1:10823"));

            try (Lockstep _ = Lockstep.start(
                            network, "colo", "node", "--config", directory + "/vm1.pair", HEARTBEAT_TIMEOUT);
                    Lockstep _ = Lockstep.start(
                            network,
                            "colo",
                            "node",
                            "--config=" + directory + "/vm1.peer/vm1.pair",
                            "--export=unix:" + directory + "/b.sock",
                            HEARTBEAT_TIMEOUT)) {
                run(network, "colo promote vm1").expectSuccess();
                run(network, "colo status vm1 --wait").expectSuccess();
                assertArrayEquals(data, Files.readAllBytes(copy));

                String list = run(network, "colo status").expectSuccess().output();
                assertTrue(
                        list.matches("(?s).*vm1 +primary +running +up-to-date +connected.*vm2 +- +unreachable.*"),
                        list);
                assertEquals(
                        0,
                        network.run("curl", "-f", "--noproxy", "*", "127.0.0.1:10822/healthz?primary")
                                .exit());
                assertEquals(
                        22,
                        network.run("curl", "-f", "--noproxy", "*", "127.0.0.2:10822/healthz?primary")
                                .exit());
                String page = network.run(Browser.dumpCommand("http://127.0.0.1:10822/", directory.resolve("profile")))
                        .expectSuccess()
                        .output();
                Browser.assertShows(page, ">Healthy<", ">primary<", ">secondary<", ">up-to-date<", ">connected<");
            }
        }
    }

    @SoakOnly
    @Test
    void the_files_for_a_vm_run_a_protected_guest() throws Exception {
        CountingGuest.writeDisk(directory.resolve("a.raw"));
        CountingGuest.writeDisk(directory.resolve("b.raw"));
        try (Namespace network = new Namespace()) {
            network.run("ip", "link", "set", "lo", "up").expectSuccess();
            String steps = run(network, "colo init --vm --name vm1 --disk a.raw --peer-disk b.raw 127.0.0.1 127.0.0.2")
                    .expectSuccess()
                    .output();
            assertTrue(steps.contains("lockstep vm --config " + directory + "/vm1.pair -- qemu"), steps);
            assertTrue(steps.contains("lockstep vm promote vm1\n"), steps);
            try (Lockstep _ = startVm(network, "vm1.pair", "a.sock");
                    Lockstep _ = startVm(network, "vm1.peer/vm1.pair", "b.sock")) {
                run(network, "vm promote vm1").expectSuccess();
                String status =
                        run(network, "vm status --wait vm1").expectSuccess().output();
                assertTrue(status.startsWith("vm1: primary, protected"), status);
            }
        }
    }

    private Lockstep startVm(Namespace network, String config, String socket) {
        Stream<String> options = Stream.of(
                "vm",
                "--config=" + directory.resolve(config),
                "--export=unix:" + directory.resolve(socket),
                HEARTBEAT_TIMEOUT,
                "--guest-timeout=120",
                "--");
        return Lockstep.start(
                network, Stream.concat(options, VmRig.countingGuest().stream()).toArray(String[]::new));
    }
}
