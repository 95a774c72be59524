package dev.lockstep.cluster.importer;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.domain.DomainXml;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Runs `virsh` for one domain of this host's libvirt. Needs root.
///
/// @param socket the NBD socket of the cluster
record Virsh(String uuid, Path socket) {
    private static final String TIMEOUT_SECONDS = "120";

    /// The exit status of `timeout` when the time is up.
    private static final int TIMED_OUT = 124;

    /// Returns the XML of the instance, or that for the next start if the domain is not running.
    DomainXml live() throws IOException, InterruptedException {
        return DomainXml.parse(run("dumpxml"), socket);
    }

    /// Returns the XML for the next start.
    DomainXml next() throws IOException, InterruptedException {
        return DomainXml.parse(run("dumpxml", "--inactive", "--security-info", "--migratable"), socket);
    }

    /// Runs `virsh edit` on this process's terminal.
    void edit() throws IOException, InterruptedException {
        String before = next().text();
        List<String> known = domains();
        runEditor();
        // For XML with another name and UUID, virsh defines a second domain.
        Optional<String> added =
                domains().stream().filter(it -> !known.contains(it)).findFirst();
        if (added.isPresent() && next().text().equals(before)) {
            throw new IOException(
                    ("libvirt has defined the new domain %s instead, because a guest cannot change its name and UUID."
                                    + " Do not start it; remove it with `virsh undefine --keep-nvram`")
                            .formatted(Names.quote(added.get())));
        }
    }

    private static List<String> domains() throws IOException, InterruptedException {
        return execute("", "list", "--all", "--name").lines().toList();
    }

    private void runEditor() throws IOException, InterruptedException {
        ProcessBuilder builder = new ProcessBuilder("virsh", "-q", "-c", "qemu:///system", "edit", uuid).inheritIO();
        // Without a terminal, virsh exits with 0 although libvirt has rejected the XML.
        if (new ProcessBuilder("test", "-t", "0").inheritIO().start().waitFor() != 0) {
            untranslated(builder).redirectError(ProcessBuilder.Redirect.PIPE);
        }
        Process process = builder.start();
        String errors = new String(process.getErrorStream().readAllBytes(), UTF_8);
        if (process.waitFor() != 0 || errors.lines().anyMatch(it -> it.startsWith("error: "))) {
            throw new IOException(
                    errors.isBlank()
                            ? "`virsh edit` failed; correct the error that it has printed, and try again"
                            : "`virsh edit` failed (%s); run the command on a terminal for details"
                                    .formatted(cause(errors)));
        }
    }

    private static ProcessBuilder untranslated(ProcessBuilder builder) {
        builder.environment().put("LC_ALL", "C.UTF-8");
        builder.environment().remove("LANGUAGE");
        return builder;
    }

    private static String cause(String errors) {
        return errors.strip().replaceAll("(?m)^error: ", "").replace("\n", "; ");
    }

    /// Returns the number that follows a label in a command's output; 0 if there is none.
    static long number(String output, String label) {
        Matcher found = Pattern.compile("\\b" + label + "[=:] *([0-9]{1,18})").matcher(output);
        return found.find() ? Long.parseLong(found.group(1)) : 0;
    }

    String run(String command, String... arguments) throws IOException, InterruptedException {
        return runWithInput("", command, arguments);
    }

    /// Returns the path of an image in one of libvirt's storage pools.
    static String pathInPool(String pool, String name) throws IOException, InterruptedException {
        return execute("", "vol-path", "--vol=" + name, "--pool=" + pool).strip();
    }

    /// Runs a command that reads `/dev/stdin`.
    String runWithInput(String input, String command, String... arguments) throws IOException, InterruptedException {
        return execute(input, command, uuid, arguments);
    }

    private static String execute(String input, String command, String subject, String... arguments)
            throws IOException, InterruptedException {
        List<String> words = new ArrayList<>(
                List.of("timeout", TIMEOUT_SECONDS, "virsh", "-q", "-c", "qemu:///system", command, subject));
        words.addAll(List.of(arguments));
        Process process = untranslated(new ProcessBuilder(words)).start();
        try (OutputStream stdin = process.getOutputStream()) {
            stdin.write(input.getBytes(UTF_8));
        }
        String output = new String(process.getInputStream().readAllBytes(), UTF_8);
        String errors = new String(process.getErrorStream().readAllBytes(), UTF_8);
        int status = process.waitFor();
        if (status != 0) {
            throw new IOException(
                    "`virsh %s` failed: %s".formatted(command, status == TIMED_OUT ? "timed out" : cause(errors)));
        }
        return output;
    }
}
