package dev.lockstep.cluster.guest.libvirt;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.domain.Xml;
import dev.lockstep.cluster.snapshot.Frozen;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketException;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import java.util.zip.GZIPInputStream;

/// The real [Libvirt]: the client of `packaging/hooks/guest-helper`, which describes the protocol and limits the time
/// of each request.
///
/// @param socket the helper's socket
/// @param self this host, which receives migrations near its `listen` address
public record GuestHelper(Path socket, HostRecord self, PairTls tls) implements Libvirt {
    private static final String NO_REPLY = "the helper did not reply; see journalctl -u 'lockstep-guest@*'";
    private static final int PROBE_TIMEOUT_MILLIS = 3000;
    private static final Path RECORDS = Path.of("/var/lib/lockstep-guests");

    /// Keeps a guest's record below etcd's limit for a request.
    private static final int MAX_REPLY_BYTES = 512 << 10;

    /// Allows for the descriptions of the resources of all guests.
    private static final int MAX_PROBE_BYTES = 64 << 20;

    @Override
    public String describe(String name) throws IOException {
        if (name.isEmpty() || name.chars().anyMatch(Character::isISOControl)) {
            throw new IOException("the name is empty or contains a control character");
        }
        return call("describe " + name, "");
    }

    @Override
    public Inspection inspect(String uuid) throws IOException {
        String[] parts = call("inspect " + uuid, "").split("\f", -1);
        if (parts.length != 5) {
            throw new IOException("the helper's reply is invalid");
        }
        String[] revisions = parts[4].split("\\.", -1);
        return new Inspection(
                !parts[1].isBlank(),
                parts[2].strip(),
                parts[3].strip(),
                parts[0].equals("snapshots"),
                revisions[1],
                revisions[2]);
    }

    @Override
    public void markStored(String uuid, String revision) throws IOException {
        String _ = call("mark-stored " + uuid, revision + "\n");
    }

    @Override
    public List<String> keptDefinitions() throws IOException {
        try (Stream<Path> files = Files.list(RECORDS)) {
            return files.map(Path::toString)
                    .filter(it -> it.endsWith(".xml"))
                    .sorted()
                    .toList();
        } catch (NoSuchFileException _) {
            return List.of();
        }
    }

    @Override
    public void define(String uuid, String xml) throws IOException {
        String _ = call("define " + uuid, xml);
    }

    @Override
    public String undefine(String uuid, boolean deletesTpm) throws IOException {
        return call("undefine " + uuid, deletesTpm ? "--tpm\n" : "--keep-tpm\n");
    }

    @Override
    public Map<String, String> domains() throws IOException {
        return call("list", "")
                .lines()
                .map(line -> line.strip().split(" +", 2))
                .filter(words -> words.length == 2)
                .collect(Collectors.toMap(words -> words[1], words -> words[0], (first, _) -> first));
    }

    @Override
    public byte[] readTpm(String uuid, String version) throws IOException {
        return unpack(call("read-tpm " + uuid, version + "\n"));
    }

    @Override
    public void writeTpm(String uuid, String version, byte[] state) throws IOException {
        String _ = call(
                "write-tpm " + uuid,
                "%s %d\n%s\n"
                        .formatted(version, state.length, Base64.getEncoder().encodeToString(state)));
    }

    /// The client of `packaging/hooks/tpm-gate`.
    private record Gate(SocketChannel channel, BufferedReader replies) implements GatedTpm {
        @Override
        public byte[] awaitState() throws IOException {
            try {
                return HexFormat.of().parseHex(expect("state "));
            } catch (IllegalArgumentException e) {
                throw new IOException("the helper's reply is invalid", e);
            }
        }

        String expect(String prefix) throws IOException {
            String line = Objects.requireNonNullElse(replies.readLine(), NO_REPLY);
            if (!line.startsWith(prefix)) {
                throw new IOException(line);
            }
            return line.substring(prefix.length());
        }

        @Override
        public void proceed() throws IOException {
            Channels.newOutputStream(channel).write('\n');
        }

        @Override
        public void close() throws IOException {
            channel.close();
        }
    }

    @Override
    public GatedTpm gateTpm(String uuid, String name, String version) throws IOException {
        SocketChannel channel = connect("gate %s\n%s\n%s\n%s\n".formatted(uuid, version, gateOwner(), name));
        Gate gate = new Gate(channel, lines(channel));
        try {
            String _ = gate.expect("ready");
            return gate;
        } catch (IOException e) {
            gate.close();
            throw e;
        }
    }

    @Override
    public Set<String> gatedTpms() {
        try (Stream<Path> files = Files.list(socket.resolveSibling("lockstep-tpm"))) {
            return files.filter(this::isOwnGate)
                    .map(it -> String.valueOf(it.getFileName()))
                    .filter(it -> !it.contains("."))
                    .collect(Collectors.toSet());
        } catch (IOException _) {
            // The first gate creates the directory.
            return Set.of();
        }
    }

    /// A host keeps its gates when its address changes. Hosts on loopback may share a machine and a name.
    private String gateOwner() {
        return Address.parse(self.monitor()) instanceof Address.Tcp tcp && !tcp.isLoopback()
                ? self.name()
                : self.monitor();
    }

    /// Another cluster on this machine, such as a demo, must not end the gates of this one.
    private boolean isOwnGate(Path file) {
        try {
            return List.of(gateOwner(), self.monitor()).contains(Files.readString(file));
        } catch (IOException _) {
            return false;
        }
    }

    @Override
    public byte[] readNvram(String uuid, String path) throws IOException {
        return unpack(call("read-nvram " + uuid, path + "\n"));
    }

    @Override
    public void switchNvram(String uuid, String path, String volume, Path nbdSocket) throws IOException {
        String _ = call("switch-nvram " + uuid, "%s\n%s\n%s\n".formatted(path, volume, nbdSocket));
    }

    private static byte[] unpack(String reply) throws IOException {
        if (reply.isEmpty()) {
            return new byte[0];
        }
        try (InputStream input =
                new GZIPInputStream(Base64.getMimeDecoder().wrap(new ByteArrayInputStream(reply.getBytes(UTF_8))))) {
            byte[] content = input.readNBytes(FirmwareVolumes.NVRAM_FILE_BYTES_MAX);
            if (input.read() >= 0) {
                throw new IOException("the firmware's file is larger than %d MiB".formatted(content.length >> 20));
            }
            return content;
        }
    }

    @Override
    public Map<String, String> probe(Set<String> resources) throws IOException {
        Map<String, String> present = new HashMap<>();
        resources.stream().filter(it -> !LinuxMachine.LOCAL.lacks(it)).forEach(it -> present.put(it, ""));
        String body =
                resources.stream().filter(it -> !LinuxMachine.checks(it)).collect(Collectors.joining("\n", "", "\n"));
        String[] fields = call("probe", body, MAX_PROBE_BYTES).split("\f", -1);
        for (int at = 0; at + 2 < fields.length; at += 3) {
            if (fields[at + 2].equals("present")) {
                present.replace(fields[at], fields[at + 1]);
            } else {
                present.remove(fields[at]);
            }
        }
        return present;
    }

    @Override
    public String dryRun(String xml) throws IOException {
        String uuid = Xml.parse(xml).child("uuid").content();
        return call("validate " + uuid, xml);
    }

    @Override
    public String pciModel(String address) {
        return LinuxMachine.LOCAL.pciModel(address);
    }

    private record Following(SocketChannel channel, BufferedReader replies) implements Changes {
        @Override
        public Report next() throws IOException {
            return switch (replies.readLine()) {
                case "definition" -> Report.DEFINITION;
                case "firmware" -> Report.FIRMWARE;
                case "checked" -> Report.CHECKED;
                case null -> throw new IOException("the helper has closed the connection");
                case String error -> throw new IOException(error);
            };
        }

        @Override
        public void check() throws IOException {
            Channels.newOutputStream(channel).write('?');
        }

        @Override
        public void close() throws IOException {
            channel.close();
        }
    }

    @Override
    public Changes follow(String uuid, String name) throws IOException {
        SocketChannel channel = connect("follow %s\n%s\n".formatted(uuid, name));
        return new Following(channel, lines(channel));
    }

    @Override
    public Instance state(String uuid) throws IOException {
        return Instance.parse(call("domstate " + uuid, ""));
    }

    @Override
    public void run(Verb verb, String uuid) throws IOException {
        String _ = call(verb.name().toLowerCase(Locale.ROOT) + " " + uuid, "");
    }

    @Override
    public Closeable receive(Expected expected) throws IOException {
        return new MigrationTunnel(this, expected);
    }

    @Override
    public void migrate(String uuid, HostRecord destination, Path runDirectory) throws IOException {
        MigrationTunnel.send(this, uuid, destination, runDirectory);
    }

    @Override
    public void watch(Consumer<Map<String, Instance>> listener) throws IOException {
        try (SocketChannel channel = connect("watch details\n")) {
            BufferedReader lines = lines(channel);
            String line;
            while ((line = lines.readLine()) != null && line.startsWith("active")) {
                listener.accept(parseActive(line));
            }
            throw new IOException(line == null ? "libvirt has closed the connection" : line);
        }
    }

    private static Map<String, Instance> parseActive(String line) {
        List<String> parts = List.of(line.split(" *;"));
        Map<String, Instance> active = new HashMap<>();
        Stream.of(parts.getFirst().split(" +")).skip(1).forEach(uuid -> active.put(uuid, Instance.RUNNING));
        parts.stream()
                .skip(1)
                .map(paused -> paused.split(" ", 2))
                .filter(words -> words.length == 2 && Instance.parse(words[1]).isPaused())
                .forEach(words -> active.put(words[0], Instance.parse(words[1])));
        return Map.copyOf(active);
    }

    @Override
    public void touch(String uuid, NbdDisk disk) throws IOException {
        String _ = call("touch-disk " + uuid, disk.index() + "\n");
    }

    @Override
    public void resize(String uuid, NbdDisk disk, long sizeBytes) throws IOException {
        String _ = call("blockresize " + uuid, disk.target() + " " + sizeBytes + "\n");
    }

    /// The helper thaws the file systems when its connection ends.
    private record Freeze(SocketChannel channel, BufferedReader replies) implements Frozen {
        @Override
        public void thaw() throws IOException {
            channel.shutdownOutput();
            expect("thawed");
        }

        void expect(String word) throws IOException {
            String reply = replies.readLine();
            if (!word.equals(reply)) {
                throw new IOException(Objects.requireNonNullElse(reply, NO_REPLY));
            }
        }

        @Override
        public void close() throws IOException {
            channel.close();
        }
    }

    @Override
    public Frozen freeze(String uuid) throws IOException {
        SocketChannel channel = connect("freeze " + uuid + "\n");
        Freeze freeze = new Freeze(channel, lines(channel));
        try {
            freeze.expect("frozen");
            return freeze;
        } catch (IOException e) {
            freeze.close();
            throw new IOException(
                    "the guest's file systems cannot be frozen (%s); run qemu-guest-agent in the guest, or omit --quiesce"
                            .formatted(e.getMessage()),
                    e);
        }
    }

    @Override
    public Memory memory() throws IOException {
        return LinuxMachine.LOCAL.memory();
    }

    @Override
    public boolean isRefused(Address address) {
        try (Socket probe = new Socket()) {
            if (address instanceof Address.Tcp(String host, int port)) {
                probe.connect(new InetSocketAddress(host, port), PROBE_TIMEOUT_MILLIS);
            }
            return false;
        } catch (IOException e) {
            return e instanceof ConnectException;
        }
    }

    private static BufferedReader lines(SocketChannel channel) {
        return new BufferedReader(new InputStreamReader(Channels.newInputStream(channel), UTF_8));
    }

    String call(String request, String body) throws IOException {
        return call(request, body, MAX_REPLY_BYTES);
    }

    private String call(String request, String body, int maxBytes) throws IOException {
        try (SocketChannel channel = connect(request + "\n" + body)) {
            channel.shutdownOutput();
            InputStream input = Channels.newInputStream(channel);
            // A helper that has rejected a request without reading all of it resets the connection after this line.
            ByteArrayOutputStream status = new ByteArrayOutputStream();
            for (int next = input.read(); next >= 0 && next != '\n'; next = input.read()) {
                status.write(next);
            }
            String line = status.toString(UTF_8);
            if (!line.equals("ok")) {
                throw new IOException(line.isEmpty() ? NO_REPLY : line);
            }
            String output = new String(input.readNBytes(maxBytes), UTF_8);
            if (input.read() >= 0) {
                throw new IOException("libvirt's reply is larger than %d KiB".formatted(maxBytes >> 10));
            }
            return output.strip();
        } catch (SocketException e) {
            throw new IOException(
                    "the helper for libvirt has closed the connection (%s), as it does while the host shuts down"
                            .formatted(e.getMessage()),
                    e);
        }
    }

    SocketChannel connect(String request) throws IOException {
        SocketChannel channel;
        try {
            channel = SocketChannel.open(UnixDomainSocketAddress.of(socket));
        } catch (IOException e) {
            throw new IOException(
                    "cannot connect to %s: %s. Install libvirt, and run `systemctl start lockstep-guest.socket` as root"
                            .formatted(socket, e.getMessage()),
                    e);
        }
        try {
            Channels.newOutputStream(channel).write(request.getBytes(UTF_8));
            return channel;
        } catch (IOException e) {
            channel.close();
            throw e;
        }
    }
}
