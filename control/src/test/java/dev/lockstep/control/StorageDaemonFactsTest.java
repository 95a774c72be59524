package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.CommandType;
import dev.lockstep.qmp.Parameter;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

/// Tests that every qemu-storage-daemon command and argument is either supported or listed as unsupported.
///
/// `storage-daemon.txt` lists one command per line, with its arguments and their types. An optional argument ends
/// in `?`. A line `- COMMAND REASON` or `- COMMAND.ARGUMENT REASON` marks an unsupported command or argument.
class StorageDaemonFactsTest {
    @Test
    void every_command_and_argument_is_supported_or_its_absence_is_explained() throws IOException {
        Map<String, String> theirs = new TreeMap<>();
        Map<String, String> absent = new TreeMap<>();
        for (String line : facts().lines().filter(line -> !line.startsWith("#")).toList()) {
            String[] words = line.split(" ", 3);
            if (words[0].equals("-")) {
                absent.put(words[1], words[2]);
            } else {
                theirs.put(words[0], line.substring(words[0].length()).strip());
            }
        }
        Map<String, CommandType> ours;
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon _ = new Daemon(monitor)) {
            ours = monitor.commands().stream().collect(Collectors.toMap(CommandType::name, command -> command));
        }
        List<String> findings = new ArrayList<>();
        theirs.forEach((name, arguments) -> {
            CommandType command = ours.get(name);
            if ((command == null) != absent.containsKey(name)) {
                findings.add(name + (command == null ? " is missing" : " is there"));
            } else if (command != null) {
                compare(name, arguments, command.arguments(), absent, findings);
            }
        });
        assertEquals(List.of(), findings);
    }

    private static void compare(
            String command, String theirs, Structure ours, Map<String, String> absent, List<String> findings) {
        Map<String, String> members =
                ours.members().stream().collect(Collectors.toMap(Parameter::name, StorageDaemonFactsTest::describe));
        for (String argument : theirs.isEmpty() ? new String[0] : theirs.split(" ", -1)) {
            String name = argument.substring(0, argument.indexOf(':'));
            String type = argument.substring(name.length() + 1);
            String found = members.get(name);
            String whole = command + "." + name;
            if (!type.equals(found) && !absent.containsKey(whole)) {
                findings.add("%s is %s, not %s".formatted(whole, found, type));
            } else if (type.equals(found) && absent.containsKey(whole)) {
                findings.add(whole + " is there");
            }
        }
    }

    private static String describe(Parameter parameter) {
        return parameter.type().words() + (parameter.optional() ? "?" : "");
    }

    private static String facts() throws IOException {
        try (InputStream facts = StorageDaemonFactsTest.class.getResourceAsStream("storage-daemon.txt")) {
            return new String(Objects.requireNonNull(facts).readAllBytes(), StandardCharsets.UTF_8);
        }
    }
}
