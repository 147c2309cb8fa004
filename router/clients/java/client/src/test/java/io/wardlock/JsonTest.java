package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** The short cuts for plain text give what the libraries give. */
class JsonTest {
    @Test
    void everyCharacterIsEscapedAsTheLibrariesDo() {
        for (int c = 0; c <= Character.MAX_VALUE; c++) {
            var text = "a/" + (char) c;
            assertEquals(URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20"), Json.escape(text));
            var document = Json.object(text, text);
            assertEquals(document.toString(), JsonText.of(document));
        }
    }

    @Test
    void documentsAreWrittenAsGsonWritesThem() {
        Object[] fields = {"absent", null, "empty", Map.of(), "{", "[", "time", Duration.ofMillis(1500),
            "nested", List.of(List.of(), List.of(1, true), Map.of("a", "{"), "")};
        assertEquals(Json.object(fields).toString(), JsonText.ofFields(fields));
        assertEquals("[null,{\"a\":null}]", JsonText.of(Json.parseStrictly("[null, {\"a\": null}]")));
    }
}
