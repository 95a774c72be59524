package dev.lockstep.qmp;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ReadableByteChannel;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Splits an unframed byte stream into JSON documents.
///
/// A document ends at its outermost closing bracket, and a bare value at the first byte that cannot
/// belong to it. An illegal byte, such as a control character, makes the document malformed. Input
/// is then skipped up to the next line break, control character, 0xFE, 0xFF or opening brace. A
/// client can therefore resynchronize by sending one control character.
final class JsonStream {
    /// The next item in the stream.
    sealed interface Item {
        /// A well-formed document.
        record Document(JsonNode json) implements Item {}

        /// Input that is not valid JSON. The stream continues after it.
        record Malformed(String reason) implements Item {}

        /// A document that exceeds the size limit. The stream cannot be read further.
        record TooLong(int limitBytes) implements Item {}
    }

    private enum State {
        BETWEEN,
        BARE,
        STRUCTURE,
        STRING,
        ESCAPE,
        RECOVERY
    }

    /// The size of one read: enough for many commands, and only one page per client.
    private static final int READ_BYTES = 4096;

    private static final int FIRST_BYTES = 128;

    private final ReadableByteChannel channel;
    private final int documentBytesMax;
    private final boolean readsCommands;
    private final ByteBuffer input = ByteBuffer.allocate(READ_BYTES).flip();
    private byte[] document = new byte[FIRST_BYTES];
    private int length;
    private State state = State.BETWEEN;
    private int depth;
    private int quote;

    /// @param readsCommands whether the number of values is limited. A reply can have any number
    JsonStream(ReadableByteChannel channel, int documentBytesMax, boolean readsCommands) {
        this.readsCommands = readsCommands;
        this.channel = channel;
        this.documentBytesMax = documentBytesMax;
    }

    /// Waits for the next item.
    ///
    /// @return null at the end of the stream, where an unfinished document is dropped
    @Nullable
    Item next() throws IOException {
        while (true) {
            if (!input.hasRemaining() && !fill()) {
                return null;
            }
            int symbol = input.get() & 0xff;
            Item item = accept(symbol);
            if (item != null) {
                return item;
            }
            if (length > documentBytesMax) {
                return new Item.TooLong(documentBytesMax);
            }
        }
    }

    private boolean fill() throws IOException {
        input.clear();
        int count = channel.read(input);
        input.flip();
        return count > 0;
    }

    private @Nullable Item accept(int symbol) {
        return switch (state) {
            case BETWEEN -> begin(symbol);
            case BARE -> bare(symbol);
            case STRUCTURE -> structure(symbol);
            case STRING -> string(symbol);
            case ESCAPE -> {
                state = State.STRING;
                yield string(symbol, true);
            }
            case RECOVERY -> {
                recover(symbol);
                yield null;
            }
        };
    }

    private @Nullable Item begin(int symbol) {
        if (isSpace(symbol)) {
            return null;
        }
        if (isBare(symbol)) {
            append(symbol);
            state = State.BARE;
            return null;
        }
        return structure(symbol);
    }

    private @Nullable Item bare(int symbol) {
        if (isBare(symbol)) {
            append(symbol);
            return null;
        }
        input.position(input.position() - 1);
        return finish();
    }

    private @Nullable Item structure(int symbol) {
        switch (symbol) {
            case '{', '[' -> depth++;
            case '}', ']' -> depth--;
            case '"', '\'' -> quote = symbol;
            default -> {
                boolean plain = isSpace(symbol) || isBare(symbol) || symbol == ':' || symbol == ',';
                if (!plain || depth == 0) {
                    return stray(symbol);
                }
            }
        }
        if (depth < 0) {
            return stray(symbol);
        }
        if (depth > Json.NESTING_MAX) {
            return malformed("the document is nested deeper than " + Json.NESTING_MAX, symbol);
        }
        append(symbol);
        state = symbol == '"' || symbol == '\'' ? State.STRING : State.STRUCTURE;
        return depth == 0 && state == State.STRUCTURE ? finish() : null;
    }

    private @Nullable Item string(int symbol) {
        return string(symbol, false);
    }

    private @Nullable Item string(int symbol, boolean escaped) {
        if (symbol < ' ' || isNeverUtf8(symbol)) {
            return stray(symbol);
        }
        append(symbol);
        if (escaped) {
            return null;
        }
        if (symbol == '\\') {
            state = State.ESCAPE;
        } else if (symbol == quote) {
            state = State.STRUCTURE;
            return depth == 0 ? finish() : null;
        }
        return null;
    }

    private void recover(int symbol) {
        if (symbol == '{') {
            input.position(input.position() - 1);
            state = State.BETWEEN;
        } else if (isSynchronising(symbol)) {
            state = State.BETWEEN;
        }
    }

    private void append(int symbol) {
        if (length == document.length) {
            document = Arrays.copyOf(document, 2 * length);
        }
        document[length++] = (byte) symbol;
    }

    private Item finish() {
        try {
            if (readsCommands) {
                Json.checkValueCount(new String(document, 0, length, StandardCharsets.ISO_8859_1));
            }
            return new Item.Document(Json.parse(document, length));
        } catch (IOException | IllegalArgumentException e) {
            return new Item.Malformed(String.valueOf(e.getMessage()));
        } finally {
            reset(State.BETWEEN);
        }
    }

    private Item stray(int symbol) {
        boolean visible = symbol > ' ' && symbol < 0x7f;
        return malformed(visible ? "stray '%c'".formatted(symbol) : "stray byte 0x%02x".formatted(symbol), symbol);
    }

    private Item malformed(String reason, int symbol) {
        reset(isSynchronising(symbol) ? State.BETWEEN : State.RECOVERY);
        return new Item.Malformed(reason);
    }

    private void reset(State next) {
        // Drop a buffer that a long document has enlarged.
        if (length > READ_BYTES) {
            document = new byte[FIRST_BYTES];
        }
        length = 0;
        depth = 0;
        state = next;
    }

    private static boolean isSpace(int symbol) {
        return symbol == ' ' || symbol == '\t' || symbol == '\r' || symbol == '\n';
    }

    private static boolean isBare(int symbol) {
        return (symbol >= 'a' && symbol <= 'z')
                || (symbol >= 'A' && symbol <= 'Z')
                || (symbol >= '0' && symbol <= '9')
                || symbol == '-'
                || symbol == '+'
                || symbol == '.'
                || symbol == '_';
    }

    private static boolean isNeverUtf8(int symbol) {
        return symbol >= 0xfe;
    }

    private static boolean isSynchronising(int symbol) {
        return (symbol < ' ' && symbol != '\t') || isNeverUtf8(symbol);
    }
}
