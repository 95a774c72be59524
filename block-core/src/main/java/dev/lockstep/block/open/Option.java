package dev.lockstep.block.open;

import java.util.List;

/// A value in an [Options] tree; a subtree is a value too. Command lines provide only strings, so
/// readers accept `"512"` as a number and `"on"` as a boolean.
public sealed interface Option permits Option.Text, Option.Whole, Option.Bool, Option.Nothing, Option.Items, Options {
    /// A string.
    record Text(String value) implements Option {}

    /// An integer.
    record Whole(long value) implements Option {}

    /// A boolean.
    record Bool(boolean value) implements Option {}

    /// An explicit null, which overrides a default: `"backing": null`.
    record Nothing() implements Option {}

    /// A list.
    record Items(List<Option> values) implements Option {
        /// Copies the list.
        public Items {
            values = List.copyOf(values);
        }
    }
}
