package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// The short name of a quorum: `quorum:THRESHOLD/TOTAL[,OPTION...]:CHILD:...`. A child is a path or an NBD URI.
@SuppressWarnings("InvalidBlockTag")
public final class QuorumName {
    private static final String PREFIX = "quorum:";

    /// The driver's options that the name takes as `KEY=VALUE`.
    private static final List<String> KEYS = List.of("resync", "read-pattern", "state", "io-timeout");

    /// A colon ends a child, except after a URI's scheme, inside an IPv6 address and before a port.
    private static final Pattern CHILD = Pattern.compile(
            "(?i):((?:nbds?(?:\\+[a-z]+)?://(?:[^:/?@]*@)?(?:\\[[^]]*]|[^:/?]*)(?::[0-9]+(?=[/?:]|$))?)?[^:]*)");

    private QuorumName() {}

    /// Returns whether a file name has the protocol `quorum`.
    public static boolean matches(String text) {
        return text.regionMatches(true, 0, PREFIX, 0, PREFIX.length());
    }

    /// Returns the options of the `quorum` driver.
    ///
    /// @throws IllegalArgumentException if the name is invalid
    static Options parse(String text) {
        List<String> parts =
                CHILD.matcher(text).results().map(part -> part.group(1)).toList();
        List<String> settings = List.of(parts.getFirst().split(",", -1));
        List<Option> children =
                parts.stream().skip(1).<Option>map(ImageText::protocol).toList();
        String votes = settings.getFirst();
        if (children.isEmpty() || !votes.matches("[0-9]{1,9}/" + children.size())) {
            throw new IllegalArgumentException(
                    ("'%s' does not list the right number of images: write quorum:THRESHOLD/TOTAL:IMAGE:..., "
                                    + "with TOTAL images")
                            .formatted(text));
        }
        Options quorum = Options.EMPTY
                .with("driver", "quorum")
                .with("vote-threshold", votes.substring(0, votes.indexOf('/')))
                .with("children", new Option.Items(children));
        for (String setting : settings.subList(1, settings.size())) {
            quorum = withSetting(quorum, setting, text);
        }
        return quorum;
    }

    /// Returns a name that opens a quorum: the short name if it can express the options, and otherwise `json:{...}`.
    public static String format(QuorumTree quorum) throws BlockException {
        List<Options> children = quorum.children();
        OptionReader reader = new OptionReader("the quorum", quorum.options());
        int threshold = (int) reader.number("vote-threshold", 1, QuorumDevice.CHILDREN_MAX, children.size());
        boolean repairs = reader.bool("rewrite-corrupted", false);
        boolean fits = !reader.bool("blkverify", false);
        StringBuilder name = new StringBuilder(PREFIX + threshold + "/" + children.size() + (repairs ? ",repair" : ""));
        for (String key : KEYS) {
            Option value = quorum.options().find(key);
            if (value != null) {
                String text = value instanceof Option.Bool bool ? (bool.value() ? "on" : "off") : text(value);
                fits &= text.matches("[^,:]+");
                name.append(',').append(key).append('=').append(text);
            }
        }
        for (Options child : children) {
            String plain = plainName(child);
            fits &= plain != null && CHILD.matcher(":" + plain).matches();
            name.append(':').append(plain);
        }
        return fits ? name.toString() : "json:" + JsonOptions.text(quorum.options());
    }

    /// Returns the path or URI that stands for exactly these options, or null.
    private static @Nullable String plainName(Options child) {
        String name = text(child.find(child.find("uri") == null ? "filename" : "uri"));
        try {
            if (child.find("server") instanceof Options server) {
                Address address = server.find("path") instanceof Option.Text(String path)
                        ? new Address.Unix(Path.of(path))
                        : new Address.Tcp(text(server.find("host")), Integer.parseInt(text(server.find("port"))));
                name = new NbdUri(address, text(child.find("export"))).format();
            }
            return ImageText.protocol(name).equals(child) ? name : null;
        } catch (IllegalArgumentException _) {
            return null;
        }
    }

    private static String text(@Nullable Option value) {
        return value == null ? "" : JsonOptions.json(value).asString("");
    }

    /// Returns whether two paths or URIs are spellings of one child. Does no I/O, since its file system may hang.
    public static boolean isSameChild(String one, String other) {
        return canonical(one).equals(canonical(other));
    }

    private static String canonical(String child) {
        try {
            if (!ImageName.hasProtocol(child)) {
                return Path.of(child).toAbsolutePath().normalize().toString();
            }
            NbdUri uri = NbdUri.parse(child);
            return new NbdUri(uri.address(), uri.export()).format();
        } catch (IllegalArgumentException _) {
            return child;
        }
    }

    private static Options withSetting(Options quorum, String setting, String text) {
        if (setting.equals("repair")) {
            return quorum.with("rewrite-corrupted", "on");
        }
        String[] pair = (setting.equals("resync") ? "resync=on" : setting).split("=", 2);
        if (pair.length < 2 || pair[1].isEmpty() || !KEYS.contains(pair[0]) || quorum.find(pair[0]) != null) {
            throw new IllegalArgumentException(("'%s' has the invalid or repeated option '%s': write"
                            + " read-pattern=quorum, read-pattern=fifo, state=PATH, io-timeout=SECONDS or repair")
                    .formatted(text, setting));
        }
        return quorum.with(pair[0], pair[1]);
    }
}
