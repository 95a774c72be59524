package dev.lockstep.cli.status;

import dev.lockstep.cli.status.Alarm.Change;
import dev.lockstep.cli.status.Alarm.Event;
import dev.lockstep.hook.HookRunner;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// A message of the monitor, and its delivery.
///
/// @param event that of its most important change
record Message(String event, String host, String subject, String body) {
    private static final Duration DELIVERY_TIMEOUT = Duration.ofSeconds(60);
    private static final int SUBJECT_CHARACTERS_MAX = 200;

    /// A way to deliver messages.
    @FunctionalInterface
    interface Channel {
        void deliver(Message message) throws IOException, InterruptedException;
    }

    /// @param changes at least one
    static Message of(String host, List<Change> changes) {
        Event event = changes.stream()
                .map(Change::event)
                .min(Comparator.naturalOrder())
                .orElseThrow();
        String titles = changes.stream()
                .filter(change -> change.event() == event)
                .map(Change::title)
                .distinct()
                .collect(Collectors.joining(", "));
        String word = event.name().toLowerCase(Locale.ROOT);
        String subject = "Lockstep %s on %s: %s".formatted(word, host, titles).replaceAll("[^ -~]|=(?=\\?)", "?");
        String body =
                changes.stream().map(it -> it.time() + " " + line(it) + "\n\n").collect(Collectors.joining());
        return new Message(
                word,
                host,
                subject.substring(0, Math.min(subject.length(), SUBJECT_CHARACTERS_MAX)),
                body + "For the present state, run `lockstep status` on %s.\n".formatted(host));
    }

    /// Returns a change as one line, for a message or the log.
    static String line(Change change) {
        String format = switch (change.event()) {
            case PROBLEM, TEST -> "%s: %s";
            case RECOVERY -> "%s: resolved. It was: %s";
            case REMINDER -> "%s: not resolved yet: %s";
        };
        return format.formatted(change.title(), change.message());
    }

    /// Passes the message to the host's `sendmail`, which is looked up each time because it may be installed later.
    void mail(List<String> addresses) throws IOException, InterruptedException {
        Path sendmail = Stream.of((System.getenv().getOrDefault("PATH", "") + ":/usr/sbin:/usr/lib").split(":", -1))
                .map(directory -> Path.of(directory, "sendmail"))
                .filter(file -> file.isAbsolute() && Files.isExecutable(file))
                .findFirst()
                .orElseThrow(() -> new IOException("there is no program sendmail; install a mail transfer agent such as"
                        + " postfix, exim4 or msmtp-mta, or set the option `command`"));
        // SMTP limits the length of a line.
        String text = """
                To: %s
                Subject: %s
                Auto-Submitted: auto-generated
                MIME-Version: 1.0
                Content-Type: text/plain; charset=UTF-8
                Content-Transfer-Encoding: 8bit

                %s""".formatted(
                        String.join(", ", addresses), subject, body.replaceAll("(?=.{801})(.{1,800} |.{800})", "$1\n"));
        List<String> command = Stream.concat(Stream.of(sendmail.toString(), "-i", "--"), addresses.stream())
                .toList();
        HookRunner.run(command, Map.of(), text, DELIVERY_TIMEOUT);
    }

    /// Passes the message to the operator's shell command.
    void run(String command) throws IOException, InterruptedException {
        Map<String, String> facts = Map.of("LOCKSTEP_EVENT", event, "LOCKSTEP_HOST", host, "LOCKSTEP_SUBJECT", subject);
        HookRunner.runShell(command, facts, body, DELIVERY_TIMEOUT);
    }
}
