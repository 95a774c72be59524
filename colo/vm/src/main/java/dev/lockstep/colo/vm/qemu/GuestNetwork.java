package dev.lockstep.colo.vm.qemu;

import dev.lockstep.metrics.Queries;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Output control for the NICs of one QEMU: no frame leaves a protected guest before a checkpoint includes its cause.
///
/// Each NIC's backend gets up to three `filter-redirector` objects. *Capture* passes the guest's outgoing frames to an
/// [OutputBuffer], and *inject* passes them from there to the backend. On a standby, *isolate* discards the frames of
/// both directions. If the supervisor dies, *capture* drops the frames.
///
/// Only the supervisor's thread calls [#activate]. The other methods are thread-safe, and never wait for QEMU.
public final class GuestNetwork implements AutoCloseable {

    /// In the output of `info network`, a backend below its NIC, or a hub's port with its NIC.
    private static final Pattern BACKEND = Pattern.compile(
            "^ \\\\ (\\S+): (?:index=\\d+,type=([\\w-]+)|\\S+: index=\\d+,type=nic),", Pattern.MULTILINE);

    /// The schedule of the RARP and gratuitous ARP frames, in milliseconds. QEMU uses the same after a migration.
    private static final Map<String, Integer> ANNOUNCEMENTS =
            Map.of("initial", 50, "step", 100, "max", 550, "rounds", 5);

    /// The supervisor. Its methods are called for each frame and must not block.
    public interface Host {
        /// Returns false if the peer may have taken over. The frame is then dropped.
        boolean mayEmit();

        /// Requests a checkpoint, because a frame waits for one.
        void requestCheckpoint();
    }

    private final Queries qemu;

    /// One for each NIC. Not modified after [#attach].
    private final List<OutputBuffer> buffers = new ArrayList<>();

    /// Not modified after [#attach].
    private final List<String> warnings = new ArrayList<>();

    private GuestNetwork(Queries qemu) {
        this.qemu = qemu;
    }

    /// Adds the filters to a QEMU whose guest has not run yet. They stay until QEMU ends.
    ///
    /// @param directory a private directory for a temporary socket
    /// @param standby whether the guest is cut off from the network until [#activate]
    public static GuestNetwork attach(Queries qemu, Path directory, boolean standby, Host host)
            throws IOException, InterruptedException {
        GuestNetwork network = new GuestNetwork(qemu);
        try {
            for (String backend : network.findBackends()) {
                try {
                    network.addFilters(backend, directory.resolve("net"), standby, host);
                } catch (QmpException e) {
                    throw unsupported(backend, e.description());
                }
            }
            return network;
        } catch (IOException | InterruptedException e) {
            network.close();
            throw e;
        }
    }

    /// Returns a message for each backend whose connections do not survive a failover.
    public List<String> warnings() {
        return warnings;
    }

    /// QMP has no command that lists the backends, and the command line omits those of `-nic` and of the default NIC.
    private Set<String> findBackends() throws IOException, InterruptedException {
        String listing = qemu.execute("human-monitor-command", Json.object().put("command-line", "info network"))
                .asString();
        Set<String> backends = new LinkedHashSet<>();
        for (Matcher line = BACKEND.matcher(listing); line.find(); ) {
            String type = line.group(2);
            // QEMU accepts a filter on a vhost-user backend that has not connected yet, and then bypasses it.
            if (type != null && type.startsWith("vhost")) {
                throw unsupported(line.group(1), type + " bypasses QEMU's filters");
            }
            if ("user".equals(type)) {
                warnings.add("connections through netdev %s do not survive a failover; use a tap device"
                        .formatted(line.group(1)));
            }
            backends.add(line.group(1));
        }
        return backends;
    }

    private static IOException unsupported(String backend, String cause) {
        return new IOException(
                ("cannot filter the traffic of netdev %s: %s. Use a backend with one queue and without" + " vhost")
                        .formatted(backend, cause));
    }

    /// Outgoing frames pass the filters in the reverse order of their creation.
    private void addFilters(String backend, Path socket, boolean standby, Host host)
            throws IOException, InterruptedException {
        int nic = buffers.size();
        String inject = id("inject", nic);
        String capture = id("capture", nic);
        SocketChannel toQemu = addSocket(inject, socket);
        try {
            buffers.add(new OutputBuffer(backend, addSocket(capture, socket), toQemu, host));
        } catch (IOException | InterruptedException e) {
            toQemu.close();
            throw e;
        }
        addRedirector(inject, backend, Map.of("queue", "rx", "indev", inject));
        addRedirector(capture, backend, Map.of("queue", "rx", "outdev", capture, "vnet_hdr_support", true));
        if (standby) {
            String isolate = id("isolate", nic);
            addChardev(isolate, "null", Map.of());
            addRedirector(isolate, backend, Map.of("queue", "all", "outdev", isolate));
        }
    }

    /// Returns the ID of a filter and of its character device.
    private static String id(String purpose, int nic) {
        return "lockstep-" + purpose + nic;
    }

    /// Adds a character device and returns the other end of its connection.
    private SocketChannel addSocket(String id, Path socket) throws IOException, InterruptedException {
        Files.deleteIfExists(socket);
        try (ServerSocketChannel listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX)) {
            listener.bind(UnixDomainSocketAddress.of(socket));
            Map<String, ?> address = Map.of("type", "unix", "data", Map.of("path", socket.toString()));
            // QEMU has connected when the command returns.
            addChardev(id, "socket", Map.of("addr", address, "server", false));
            return listener.accept();
        } finally {
            Files.deleteIfExists(socket);
        }
    }

    private void addChardev(String id, String type, Map<String, ?> data) throws IOException, InterruptedException {
        qemu.execute("chardev-add", Json.of(Map.of("id", id, "backend", Map.of("type", type, "data", data))));
    }

    private void addRedirector(String id, String backend, Map<String, ?> properties)
            throws IOException, InterruptedException {
        qemu.execute(
                "object-add",
                Json.of(properties)
                        .put("qom-type", "filter-redirector")
                        .put("id", id)
                        .put("netdev", backend));
    }

    /// Connects a standby's guest to the network after a failover, and announces its MAC addresses to the switches.
    public void activate() throws IOException, InterruptedException {
        // x-colo-lost-heartbeat has switched all filters off.
        for (int nic = 0; nic < buffers.size(); nic++) {
            setStatus(id("inject", nic), "on");
            setStatus(id("capture", nic), "on");
            setStatus(id("isolate", nic), "off");
        }
        if (!buffers.isEmpty()) {
            qemu.execute("announce-self", Json.of(ANNOUNCEMENTS));
        }
    }

    private void setStatus(String filter, String status) throws IOException, InterruptedException {
        qemu.execute("qom-set", Json.of(Map.of("path", "/objects/" + filter, "property", "status", "value", status)));
    }

    /// Makes outgoing frames wait for [#release]. Must be called before the standby is allowed to take over.
    public void hold() {
        buffers.forEach(OutputBuffer::hold);
    }

    /// Sends the held frames. Must be called after a checkpoint has committed and before the guest resumes.
    public void release() {
        buffers.forEach(OutputBuffer::release);
    }

    /// Sends the held frames and stops holding. Must be called only when the standby can no longer take over.
    public void passThrough() {
        buffers.forEach(OutputBuffer::passThrough);
    }

    /// Discards the held frames and all later ones.
    @Override
    public void close() {
        buffers.forEach(OutputBuffer::close);
    }
}
