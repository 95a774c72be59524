package dev.lockstep.colo.vm.qemu;

import dev.lockstep.block.Urls;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The user's QEMU command line: its validation, its comparison with the peer's, and the supervisor's additions.
public final class QemuCommand {
    /// The oldest version whose COLO works without patches, as major * 100 + minor.
    private static final int VERSION_MIN = 1101;

    private static final Pattern VERSION = Pattern.compile("version (\\d{1,4})\\.(\\d{1,2})");
    private static final Duration VERSION_TIMEOUT = Duration.ofSeconds(30);

    /// Options that conflict with the supervisor's control of the process.
    private static final Set<String> RESERVED =
            Set.of("-incoming", "-daemonize", "-loadvm", "-snapshot", "-S", "-preconfig", "-no-shutdown");

    /// Options whose value describes the host and not the guest, and may differ between the hosts.
    private static final Set<String> HOST_OPTIONS = Set.of(
            "-netdev",
            "-chardev",
            "-serial",
            "-monitor",
            "-qmp",
            "-vnc",
            "-spice",
            "-display",
            "-pidfile",
            "-name",
            "-D",
            "-L");

    private final List<String> words;

    /// The version as MAJOR.MINOR.
    private final String version;

    private final boolean supported;

    private QemuCommand(List<String> words, int major, int minor) {
        this.words = words;
        version = major + "." + minor;
        supported = major * 100 + minor >= VERSION_MIN;
    }

    /// Rejects a command line that the supervisor cannot run.
    public static void check(List<String> words) {
        if (words.isEmpty()) {
            throw new IllegalArgumentException("QEMU's command line is missing; append it after --");
        }
        for (String word : words) {
            if (RESERVED.contains(option(word))) {
                throw new IllegalArgumentException(
                        "QEMU's option %s cannot be used, because Lockstep starts and migrates the guest; remove it"
                                .formatted(word));
            }
        }
    }

    /// Asks QEMU for its version.
    public static QemuCommand probe(List<String> words) throws IOException {
        String program = words.getFirst();
        Process process;
        try {
            process = new ProcessBuilder(program, "--version")
                    .redirectErrorStream(true)
                    .start();
        } catch (IOException e) {
            throw new IOException(
                    "cannot run %s; install QEMU 11.1 or later, or give its full path".formatted(program), e);
        }
        try (Deadline _ = new Deadline(VERSION_TIMEOUT, process::destroyForcibly);
                InputStream output = process.getInputStream()) {
            Matcher found = VERSION.matcher(new String(output.readNBytes(4096), StandardCharsets.UTF_8));
            if (!found.find()) {
                throw new IOException(
                        "`%s --version` printed no version; the first word after -- must be QEMU".formatted(program));
            }
            return new QemuCommand(words, Integer.parseInt(found.group(1)), Integer.parseInt(found.group(2)));
        } finally {
            process.destroyForcibly();
        }
    }

    /// Whether QEMU is recent enough for COLO.
    public boolean isSupported() {
        return supported;
    }

    /// Rejects a QEMU that is too old for COLO.
    public void requireSupported() throws Unsupported {
        if (!supported) {
            throw new Unsupported("QEMU %s is too old for COLO; install QEMU 11.1 or later".formatted(version));
        }
    }

    /// Returns what the peer's QEMU has to match, for [#requireSame].
    public ObjectNode describe() {
        ObjectNode description = Json.object().put("version", version);
        guestArguments().forEach(description.putArray("arguments")::add);
        return description;
    }

    /// Rejects a primary whose guest this QEMU cannot continue.
    public void requireSame(JsonNode primary) throws Unsupported {
        requireSupported();
        String theirVersion = primary.path("version").asString();
        if (!theirVersion.equals(version)) {
            throw new Unsupported(
                    "the primary has QEMU %s and the secondary QEMU %s; install the same version on both hosts"
                            .formatted(theirVersion, version));
        }
        List<String> theirs =
                primary.path("arguments").valueStream().map(JsonNode::asString).toList();
        List<String> ours = guestArguments();
        for (int at = 0; at < Math.max(ours.size(), theirs.size()); at++) {
            if (at == ours.size() || at == theirs.size() || !ours.get(at).equals(theirs.get(at))) {
                throw new Unsupported(
                        "QEMU's arguments differ: the primary has %s where the secondary has %s; use the same on both hosts"
                                .formatted(quote(theirs, at), quote(ours, at)));
            }
        }
    }

    /// Quotes an argument, with its option if it is a value.
    private static String quote(List<String> arguments, int at) {
        if (at == arguments.size()) {
            return "nothing";
        }
        int from = at > 0 && !arguments.get(at).startsWith("-") ? at - 1 : at;
        return "'%s'".formatted(Urls.redact(String.join(" ", arguments.subList(from, at + 1))));
    }

    private List<String> guestArguments() {
        return IntStream.range(1, words.size())
                .filter(at -> !HOST_OPTIONS.contains(option(words.get(at - 1))))
                .mapToObj(words::get)
                .toList();
    }

    /// Whether the supervisor provides the serial console.
    public boolean needsConsole() {
        return !has("-serial", "-nographic");
    }

    /// Returns the whole command line. The guest does not run until it is continued or migrated.
    public List<String> complete(List<NbdUri> disks, RunDirectory directory, boolean standby) {
        List<String> all = new ArrayList<>(words);
        for (NbdUri disk : disks) {
            ObjectNode node = Json.object()
                    .put("driver", "nbd")
                    .put("node-name", disk.export())
                    .put("export", disk.export())
                    .put("discard", "unmap");
            node.putObject("server")
                    .put("type", "unix")
                    .put("path", ((Address.Unix) disk.address()).path().toString());
            all.addAll(List.of("-blockdev", Json.text(node)));
            if (!attaches(disk.export())) {
                all.addAll(List.of("-device", "virtio-blk-pci,drive=" + disk.export()));
            }
        }
        if (needsConsole()) {
            all.addAll(List.of("-serial", server(directory.console())));
        }
        if (!has("-display", "-nographic", "-vnc", "-spice")) {
            all.addAll(List.of("-display", "none"));
        }
        all.addAll(List.of("-qmp", server(directory.control()), "-qmp", server(directory.qmp())));
        all.addAll(standby ? List.of("-incoming", "defer") : List.of("-S"));
        return all;
    }

    /// Whether one of the user's devices or flash chips has this disk.
    private boolean attaches(String disk) {
        Pattern drive = Pattern.compile(
                "(?:,drive=|(?:^|,)pflash[01]=|\"drive\"\\s*:\\s*\")" + Pattern.quote(disk) + "(?:[,\"]|$)");
        return words.stream().anyMatch(word -> drive.matcher(word).find());
    }

    private static String server(Path socket) {
        return "unix:%s,server=on,wait=off".formatted(socket.toString().replace(",", ",,"));
    }

    private boolean has(String... options) {
        return words.stream().map(QemuCommand::option).anyMatch(List.of(options)::contains);
    }

    /// QEMU accepts each option with one dash or two.
    private static String option(String word) {
        return word.startsWith("--") ? word.substring(1) : word;
    }
}
