package dev.lockstep.cli.common;

import dev.lockstep.block.open.Numbers;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.ServerFault;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.EnumSet;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import picocli.CommandLine;
import picocli.CommandLine.TypeConversionException;

/// Converts command-line arguments to values.
public final class Converters {
    private static final Pattern SPAN = Pattern.compile("([0-9]{1,6})([mhd])");
    private static final Pattern SECONDS = Pattern.compile("([0-9]{1,9}(\\.[0-9]{1,9})?)s?");

    /// A number of bytes.
    public record Bytes(long count) {
        /// Written out because picocli calls it at each start, and a generated method is slow to
        /// link.
        @Override
        public String toString() {
            return Long.toString(count);
        }
    }

    private Converters() {}

    public static void register(CommandLine commandLine) {
        commandLine.registerConverter(Address.class, text -> convert(text, Address::parse));
        commandLine.registerConverter(Address.Tcp.class, text -> convert(text, Converters::httpAddress));
        commandLine.registerConverter(Degradation.class, text -> convert(text, Degradation::parse));
        commandLine.registerConverter(ServerFault.class, text -> convert(text, ServerFault::parse));
        commandLine.registerConverter(NbdUri.class, text -> convert(text, NbdUri::parse));
        commandLine.registerConverter(ServerPlace.class, text -> convert(text, ServerPlace::parse));
        commandLine.registerConverter(Path.class, text -> convert(text, Converters::path));
        commandLine.registerConverter(ServerConfig.class, text -> convert(text, Converters::serverConfig));
        commandLine.registerConverter(Disk.class, text -> convert(text, DiskArgument::parse));
        commandLine.registerConverter(Bytes.class, text -> convert(text, Converters::bytes));
        commandLine.registerConverter(int.class, text -> convert(text, Converters::whole));
        commandLine.registerConverter(Integer.class, text -> convert(text, Converters::whole));
        commandLine.registerConverter(Duration.class, text -> convert(text, Converters::seconds));
        registerChoice(commandLine, SyncMode.class, EnumSet.of(SyncMode.FULL, SyncMode.NONE));
        registerChoice(commandLine, Mode.class, EnumSet.allOf(Mode.class));
        registerChoice(commandLine, OnPeerLoss.class, EnumSet.allOf(OnPeerLoss.class));
        registerChoice(commandLine, FailoverTo.class, EnumSet.allOf(FailoverTo.class));
        registerChoice(commandLine, OnFullBuffers.class, EnumSet.allOf(OnFullBuffers.class));
    }

    /// Registers an enum whose constants are written in lower case.
    private static <E extends Enum<E>> void registerChoice(CommandLine commandLine, Class<E> type, Set<E> choices) {
        Map<String, E> byName = choices.stream()
                .collect(Collectors.toMap(
                        choice -> choice.name().toLowerCase(Locale.ROOT),
                        choice -> choice,
                        (first, _) -> first,
                        LinkedHashMap::new));
        commandLine.registerConverter(type, text -> {
            E choice = byName.get(text.toLowerCase(Locale.ROOT));
            if (choice == null) {
                throw new TypeConversionException(
                        "expected %s, not '%s'".formatted(String.join(" or ", byName.keySet()), text));
            }
            return choice;
        });
    }

    /// Parses `[HOST:]PORT`. The default host is 127.0.0.1.
    public static Address.Tcp httpAddress(String text) {
        if (Address.parse(text.contains(":") ? text : "127.0.0.1:" + text) instanceof Address.Tcp address) {
            return address;
        }
        throw new IllegalArgumentException("HTTP needs a TCP port: write HOST:PORT");
    }

    private static ServerConfig serverConfig(String text) {
        try {
            return ServerConfig.read(path(text));
        } catch (IOException e) {
            throw new IllegalArgumentException(Failure.sentence(e), e);
        }
    }

    static Bytes bytes(String text) {
        return new Bytes(Numbers.bytes(text));
    }

    private static int whole(String text) {
        return (int) Numbers.whole(text, Integer.MIN_VALUE, Integer.MAX_VALUE);
    }

    public static Duration seconds(String text) {
        Matcher number = SECONDS.matcher(text);
        if (!number.matches()) {
            throw new IllegalArgumentException(
                    "'%s' is not a number of seconds: write for example 30 or 0.5".formatted(text));
        }
        return Duration.parse("PT%sS".formatted(number.group(1)));
    }

    /// Parses a number with the unit m, h or d; empty if the text is something else.
    public static Optional<Duration> span(String text) {
        Matcher span = SPAN.matcher(text);
        if (!span.matches()) {
            return Optional.empty();
        }
        long count = Long.parseLong(span.group(1));
        return Optional.of(
                switch (span.group(2)) {
                    case "m" -> Duration.ofMinutes(count);
                    case "h" -> Duration.ofHours(count);
                    default -> Duration.ofDays(count);
                });
    }

    /// Reads seconds, or a number with a larger unit.
    public static final class Interval implements CommandLine.ITypeConverter<Duration> {
        @Override
        public Duration convert(String text) {
            try {
                return span(text).orElseGet(() -> seconds(text));
            } catch (IllegalArgumentException _) {
                throw new CommandLine.TypeConversionException(
                        "'%s' is not a time: write for example 3600, 90m, 24h or 7d".formatted(text));
            }
        }
    }

    private static Path path(String text) {
        if (text.isEmpty()) {
            throw new IllegalArgumentException("the path is empty");
        }
        return Path.of(text);
    }

    private static <T> T convert(String text, CommandLine.ITypeConverter<T> parse) throws Exception {
        try {
            return parse.convert(text);
        } catch (IllegalArgumentException e) {
            throw new TypeConversionException(String.valueOf(e.getMessage()));
        }
    }
}
