package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import org.jspecify.annotations.Nullable;

/// An image as it is specified on a command line.
///
/// @param text a path, a URI, `json:{...}`, or a list of dotted options
/// @param format the format from `-f`, or null to probe it
/// @param dotted whether `text` is a list of options, as with `--image-opts`
/// @param objects the objects that its options may refer to
public record ImageSpec(String text, @Nullable String format, boolean dotted, UserObjects objects) {
    /// Creates a specification without objects.
    public ImageSpec(String text, @Nullable String format, boolean dotted) {
        this(text, format, dotted, UserObjects.NONE);
    }

    /// Returns a copy with other objects.
    public ImageSpec with(UserObjects defined) {
        return new ImageSpec(text, format, dotted, defined);
    }

    /// Returns a copy with one more option.
    ///
    /// @param key a dotted key
    /// @throws IllegalArgumentException as [#tree()] does
    public ImageSpec with(String key, String value) {
        String more = JsonOptions.text(tree().with(key, value));
        return new ImageSpec("json:" + more, null, false, objects);
    }

    /// Returns the options tree. If it has no `driver`, the format is probed. An explicit format
    /// overrides the one in a `json:` name.
    ///
    /// @throws IllegalArgumentException if the specification is invalid
    public Options tree() {
        if (dotted && format != null) {
            throw new IllegalArgumentException("--image-opts and -f cannot be combined; set the format with driver=");
        }
        Options tree = dotted ? ImageText.parseOptions(text) : ImageText.parse(text);
        if (!dotted && format == null && QuorumName.matches(text) && tree.find("file.rewrite-corrupted") != null) {
            throw new IllegalArgumentException(("'%s' repairs the bytes of its files, which is safe only if their"
                            + " format is known. Pass it with -f, as in -f raw")
                    .formatted(text));
        }
        if (format == null) {
            return tree;
        }
        if (tree.find("driver") instanceof Option.Text(String driver)
                && !driver.equals(format)
                && tree.find("file") == null) {
            throw new IllegalArgumentException(
                    "'%s' specifies the driver %s, so it cannot have the format %s; remove -f"
                            .formatted(text, driver, format));
        }
        return ImageName.withFormat(tree, format);
    }

    /// Returns the options tree for an internal snapshot of the image.
    ///
    /// @param snapshot an ID, a name, or `snapshot.id=ID,snapshot.name=NAME`; null for the current
    ///     contents
    /// @throws IllegalArgumentException as [#tree()] does
    public Options tree(@Nullable String snapshot) {
        return snapshot == null ? tree() : tree().with("load-snapshot", wanted(snapshot));
    }

    /// Rejects a resolved name inside an image that must not be followed.
    public interface NameCheck {
        void accept(String name) throws BlockException;
    }

    /// Returns the backing image, or null. The options under `backing` override the recorded name, unless they
    /// name neither a driver nor a file: then they apply to the recorded image.
    ///
    /// @param file this image's file, against which a relative name is resolved
    /// @param known this image's metadata, or null if it is raw
    /// @param check receives the recorded name, if that is used
    public @Nullable ImageSpec backing(String file, @Nullable FormatFacts known, NameCheck check)
            throws BlockException {
        Option given = tree().find("backing");
        if (given instanceof Options tree && (tree.find("driver") != null || tree.find("file") != null)) {
            return new ImageSpec("json:" + JsonOptions.text(tree), null, false, objects);
        }
        if (given instanceof Option.Text(String node)) {
            throw new BlockException(Kind.INVALID, "%s: the backing node '%s' does not exist".formatted(text, node));
        }
        if (given instanceof Option.Nothing) {
            return null;
        }
        String recorded = known == null ? null : known.backingFile();
        if (known == null || recorded == null) {
            return null;
        }
        String name = ImageName.relativeTo(file, recorded);
        check.accept(name);
        String format = known.backingFormat();
        if (format != null && name.startsWith("json:")) {
            Options named = NewFile.tree(new ImageSpec(name, null, false));
            format = ImageName.withRecordedFormat(named, format).equals(named) ? null : format;
        }
        ImageSpec image = new ImageSpec(name, format, false, objects);
        if (!(given instanceof Options more)) {
            return image;
        }
        Options all = NewFile.tree(image);
        for (var option : more.values().entrySet()) {
            all = all.with(option.getKey(), option.getValue());
        }
        return new ImageSpec("json:" + JsonOptions.text(all), null, false, objects);
    }

    private static Option wanted(String snapshot) {
        if (!snapshot.startsWith("snapshot.")) {
            return new Option.Text(snapshot);
        }
        Options keys = KeyValues.parse(snapshot);
        if (keys.values().size() > 1 || !(keys.find("snapshot") instanceof Options wanted)) {
            throw new IllegalArgumentException("-l %s: write snapshot.id=ID,snapshot.name=NAME".formatted(snapshot));
        }
        return wanted;
    }
}
