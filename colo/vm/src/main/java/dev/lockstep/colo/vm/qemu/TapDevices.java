package dev.lockstep.colo.vm.qemu;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// Watches the tap devices that one QEMU has opened, with `ip link`. Thread-safe.
public final class TapDevices implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");
    private static final Duration POLL_INTERVAL = Duration.ofSeconds(1);
    private static final Duration IP_TIMEOUT = Duration.ofSeconds(10);

    /// Begins the line with a tap device's name in `/proc/PID/fdinfo`.
    private static final String NAME_FIELD = "iff:";

    /// The master of all ports of Open vSwitch, which is always down.
    private static final String OPEN_VSWITCH = "ovs-system";

    private final Path process;
    private final Thread thread = Thread.ofVirtual().name("vm-taps").unstarted(this::poll);
    private volatile List<String> names = List.of();

    /// The master of each network device that is up, or "" if it has none. Null until `ip` has succeeded.
    private volatile @Nullable Map<String, String> masters;

    public TapDevices(long pid) {
        process = Path.of("/proc", Long.toString(pid));
    }

    /// Finds the devices, and returns when their state is known or a warning has been logged.
    public void start() {
        try {
            names = findNames();
            if (!names.isEmpty()) {
                thread.start();
                refresh();
            }
        } catch (IOException e) {
            LOG.warn("cannot check whether the guest's tap devices are up: {}; install iproute2", e.toString());
        }
    }

    /// Unlike QEMU's command line, the descriptors also name the devices that a helper has opened.
    private List<String> findNames() throws IOException {
        List<String> found = new ArrayList<>();
        try (Stream<Path> descriptors = Files.list(process.resolve("fdinfo"))) {
            for (Path descriptor : descriptors.toList()) {
                try {
                    Files.readAllLines(descriptor, StandardCharsets.ISO_8859_1).stream()
                            .filter(line -> line.startsWith(NAME_FIELD))
                            .forEach(line -> found.add(
                                    line.substring(NAME_FIELD.length()).strip()));
                } catch (NoSuchFileException _) {
                    // QEMU has closed the descriptor.
                }
            }
        }
        return List.copyOf(found);
    }

    private void poll() {
        try {
            while (true) {
                Thread.sleep(POLL_INTERVAL);
                try {
                    refresh();
                } catch (IOException e) {
                    LOG.debug("cannot check the tap devices: {}", e.toString());
                }
            }
        } catch (InterruptedException _) {
            // QEMU has ended.
        }
    }

    private void refresh() throws IOException {
        List<String> command = new ArrayList<>(List.of("ip", "-json", "link", "show", "up"));
        Path namespace = process.resolve("ns/net");
        if (!Files.readSymbolicLink(namespace).equals(Files.readSymbolicLink(Path.of("/proc/self/ns/net")))) {
            command.addAll(0, List.of("nsenter", "--net=" + namespace));
        }
        Process ip = new ProcessBuilder(command)
                .redirectError(ProcessBuilder.Redirect.DISCARD)
                .start();
        try (Deadline _ = new Deadline(IP_TIMEOUT, ip::destroyForcibly);
                InputStream output = ip.getInputStream()) {
            JsonNode links = Json.parse(new String(output.readAllBytes(), StandardCharsets.UTF_8));
            if (!links.isArray()) {
                throw new IOException("`%s` has failed".formatted(String.join(" ", command)));
            }
            Map<String, String> found = new HashMap<>();
            links.forEach(link -> found.put(
                    link.path("ifname").asString(), link.path("master").asString()));
            masters = found;
        } finally {
            ip.destroyForcibly();
        }
    }

    /// Returns the number of devices that are up and on a bridge.
    public int countBridged() {
        Map<String, String> up = masters;
        return up == null
                ? 0
                : (int) names.stream()
                        .filter(name -> !up.getOrDefault(name, "").isEmpty())
                        .count();
    }

    /// Returns why a device cannot carry the guest's traffic.
    ///
    /// @param bridgedMin how many of the devices must be on a bridge
    public Optional<String> fault(int bridgedMin) {
        Map<String, String> up = masters;
        if (up == null) {
            return Optional.empty();
        }
        for (String name : names) {
            String master = up.get(name);
            if (master == null) {
                return Optional.of(
                        "tap device %s is down; run `ip link set %s up`".formatted(name, ShellWords.quoted(name)));
            }
            if (master.isEmpty() && countBridged() < bridgedMin) {
                return Optional.of("tap device %s is on no bridge; run `ip link set %s master BRIDGE`"
                        .formatted(name, ShellWords.quoted(name)));
            }
            if (!master.isEmpty() && !master.equals(OPEN_VSWITCH) && !up.containsKey(master)) {
                return Optional.of("tap device %s is on the bridge %s, which is down; run `ip link set %s up`"
                        .formatted(name, master, ShellWords.quoted(master)));
            }
        }
        return Optional.empty();
    }

    @Override
    public void close() {
        thread.interrupt();
    }
}
