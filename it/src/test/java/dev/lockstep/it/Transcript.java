package dev.lockstep.it;

import static java.util.stream.Collectors.joining;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.guest.CounterGuest;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.awaitility.core.ThrowingRunnable;

/// Runs the `console` blocks of the manual on [Hosts], and compares their output with the page. `PairGuideIT` and
/// `HubGuideIT` do so under a libvirt guest that counts its boots and writes. The notation is:
///
/// - A line `alpha# COMMAND` in a `console` block runs on that host. It must succeed, and print the lines below it,
///   apart from times, IDs and small amounts. A line `...` stands for any lines. A query is repeated until it matches.
///   A command that prints `ready:` keeps running.
/// - Any other block is saved as `/share/block` on all hosts.
/// - An HTML comment `alpha# COMMAND` runs too. Use it to cause a fault, or to check a result.
/// - An HTML comment `alpha: ACTION` carries out `power off`, `power on`, `disconnect`, `connect` or
///   `stop the foreground commands`. `the guest is in boot 3` checks the guest's counters.
public final class Transcript {
    private static final Pattern STEP =
            Pattern.compile("(?s)```(?<language>\\w*)\n(?<block>.*?)```|<!-- (?<comment>.*?) -->");
    private static final Pattern COMMAND =
            Pattern.compile("(?<host>\\w+)# (?<command>(.*\\\\\n)*.*)\n?(?<shown>((?!\\w+# ).*\n)*)");
    private static final Pattern ACTION = Pattern.compile("(?<host>\\w+): (?<action>\\D+?)( (?<number>\\d+))?");

    /// Commands that change nothing, and whose output follows an event only after some time.
    private static final Pattern QUERY =
            Pattern.compile(" status(?! --wait)| member list | query-| qom-get | domstate |journalctl ");

    /// Lines that a command prints only if it takes long.
    private static final Pattern PROGRESS =
            Pattern.compile("lockstep colo \\w+: (copied|waiting) .*|waiting for the agent's writes: .*");

    private static final Pattern AGENT_ID = Pattern.compile("(?<=agent )\\p{XDigit}{8}\\b");
    private static final Pattern VARIES = Pattern.compile(String.join(
            "|",
            "\\d{4}-\\d\\d-\\d\\dT[\\d:]+",
            "\\b\\p{XDigit}{8}(\\p{XDigit}{24}(-\\d+)?)?\\b",
            " *\\b[\\d.]+ (ms|s|B|KiB|MiB)\\b",
            "(?<=epoch|points) +\\d+"));

    private static final String IMAGE_DISK = """
        <disk type='file' device='disk'>
          <driver name='qemu' type='qcow2'/>
          <source file='/var/lib/libvirt/images/vm1.qcow2'/>
          <target dev='vda' bus='virtio'/>
        </disk>""";

    /// An editor for `virsh edit` that replaces the disk with the page's last block.
    private static final String REPLACE_DISK = """
        #!/bin/sh
        sed -i -e '/<\\/disk>/r /share/block' -e '/<disk /,/<\\/disk>/d' "$1"
        """;

    private final Hosts hosts;

    /// The real agent IDs, by the IDs on the page.
    private final Map<String, String> agentIds = new HashMap<>();

    private Transcript(Hosts hosts) {
        this.hosts = hosts;
    }

    /// Sets up what the guides begin with: the package, and SSH between the hosts.
    public static Transcript of(Hosts hosts, String... names) {
        for (String name : names) {
            hosts.get(name).run("""
                %s
                ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
                cat .ssh/id_ed25519.pub >>/share/keys; ln -s /share/keys .ssh/authorized_keys
                printf 'StrictHostKeyChecking accept-new\\nLogLevel ERROR\\n' >.ssh/config""".formatted(Guide.read("install")
                    .get("apt-get install")
                    .lines()
                    .findFirst()
                    .orElseThrow()));
        }
        return new Transcript(hosts);
    }

    /// Also lets the first host run the libvirt guest `vm1`, a [CounterGuest] on an image file of 20 GiB.
    public static Transcript withGuest(Hosts hosts, String... names) throws IOException {
        Transcript transcript = of(hosts, names);
        Files.setPosixFilePermissions(
                Files.writeString(hosts.share().resolve("replace-disk"), REPLACE_DISK),
                PosixFilePermissions.fromString("rwx------"));
        Files.writeString(hosts.share().resolve("vm1.xml"), CounterGuest.domain(IMAGE_DISK));
        Host first = hosts.get(names[0]);
        first.run("""
            install -m 600 -o libvirt-qemu guest.qcow2 /var/lib/libvirt/images/vm1.qcow2
            qemu-img resize /var/lib/libvirt/images/vm1.qcow2 20G
            virsh define /share/vm1.xml; virsh start vm1""");
        assertGuestRuns(first, 1);
        return transcript;
    }

    /// Runs a page from top to bottom.
    ///
    /// @param page the path in the checkout
    public void run(String page) throws IOException {
        for (Matcher step = STEP.matcher(Files.readString(Lockstep.ROOT.resolve(page))); step.find(); ) {
            if (step.group("comment") != null) {
                runComment(step.group("comment"));
            } else if (step.group("language").equals("console")) {
                runBlock(step.group("block"));
            } else {
                Files.writeString(hosts.share().resolve("block"), step.group("block"));
            }
        }
    }

    private void runBlock(String block) {
        assertTrue(COMMAND.matcher(block).lookingAt(), "a console block must begin with a prompt: " + block);
        for (MatchResult each : COMMAND.matcher(block).results().toList()) {
            Host host = hosts.get(each.group("host"));
            String command = withRealIds(each.group("command"));
            String shown = each.group("shown");
            System.out.printf("%s# %s%n", host.name(), command);
            if (shown.startsWith("ready: ")) {
                host.run(": >output; %s &>output & echo $! >>foreground".formatted(command));
                eventually(() -> assertPrints(shown, host.run("grep ^ready: output || cat output")));
            } else if (QUERY.matcher(command).find()) {
                eventually(() -> runCommand(host, command, shown));
            } else {
                runCommand(host, command, shown);
            }
        }
    }

    private String withRealIds(String command) {
        String real = command;
        for (Map.Entry<String, String> id : agentIds.entrySet()) {
            real = real.replace(id.getKey(), id.getValue());
        }
        return real;
    }

    private void runCommand(Host host, String command, String shown) {
        Peer.Result result = host.attempt("exec 2>&1; " + command);
        assertEquals(0, result.exit(), command + "\n" + result.output() + result.errors());
        assertPrints(shown, result.output());
        Matcher example = AGENT_ID.matcher(shown);
        Matcher real = AGENT_ID.matcher(result.output());
        if (example.find() && real.find()) {
            agentIds.put(example.group(), real.group());
        }
    }

    private void runComment(String comment) {
        System.out.printf("(%s)%n", comment);
        Matcher command = COMMAND.matcher(comment);
        if (command.matches()) {
            hosts.get(command.group("host")).run(command.group("command"));
            return;
        }
        Matcher action = ACTION.matcher(comment);
        assertTrue(action.matches(), "neither a command nor an action: " + comment);
        Host host = hosts.get(action.group("host"));
        switch (action.group("action")) {
            case "power off" -> host.cutPower();
            case "power on" -> host.powerOn();
            case "disconnect" -> host.setConnected(false);
            case "connect" -> host.setConnected(true);
            case "stop the foreground commands" -> {
                host.run("kill $(cat foreground)");
                host.eventually("test -z \"$(ps -o pid= -p $(paste -sd, foreground))\"; rm foreground");
            }
            case "the guest is in boot" -> assertGuestRuns(host, Integer.parseInt(action.group("number")));
            default -> throw new AssertionError("unknown action: " + comment);
        }
    }

    /// Checks that the guest writes, and that its disk has kept the count of its earlier boots.
    private static void assertGuestRuns(Host host, int boots) {
        eventually(() -> assertEquals(boots, CounterGuest.readMemory(host).boots(), "boots of the guest"));
        int writes = CounterGuest.readMemory(host).writes();
        eventually(() -> assertTrue(CounterGuest.readMemory(host).writes() > writes + 1, "the guest does not write"));
        assertEquals(0, CounterGuest.readMemory(host).faults(), "failed requests or lost writes");
    }

    /// Compares output with a page's, in which a line `...` stands for any number of lines.
    public static void assertPrints(String shown, String printed) {
        String expected = comparable(shown).stream()
                .map(line -> line.strip().equals("...") ? "(?s:.*\n)?" : Pattern.quote(line) + "\n")
                .collect(joining());
        String actual = comparable(printed).stream().map(line -> line + "\n").collect(joining());
        assertTrue(actual.matches(expected), "the page shows:\n%s\nthe command printed:\n%s".formatted(shown, printed));
    }

    private static List<String> comparable(String output) {
        return output.lines()
                .filter(line -> !line.isBlank() && !PROGRESS.matcher(line).matches())
                .map(line -> VARIES.matcher(line.stripTrailing()).replaceAll("#"))
                .toList();
    }

    private static void eventually(ThrowingRunnable assertion) {
        await().atMost(Lockstep.RUN_LIMIT)
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofSeconds(1))
                .untilAsserted(assertion);
    }
}
