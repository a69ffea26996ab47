package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;

/** A JSON value. A missing field reads as null. */
final class Json {
  /** A response is not JSON, lacks a field, or has one of another type. */
  static final class MalformedException extends RuntimeException {
    private static final long serialVersionUID = 1;

    MalformedException(String message) {
      super(message);
    }
  }

  static final Json NULL = new Json(null);

  // Users choose the names of headers, so no table may keep them.
  private static final JsonFactory FACTORY =
      JsonFactory.builder().disable(JsonFactory.Feature.CANONICALIZE_FIELD_NAMES).build();

  private final Object value;

  private Json(Object value) {
    this.value = value;
  }

  static Json parse(byte[] bytes) {
    return parse(new String(bytes, UTF_8));
  }

  static Json parse(String text) {
    try (JsonParser parser = FACTORY.createParser(text)) {
      if (parser.nextToken() == null) {
        throw new MalformedException("it is empty");
      }
      return new Json(read(parser));
    } catch (IOException quotesTheData) {
      throw new MalformedException("it is not JSON");
    }
  }

  private static Object read(JsonParser parser) throws IOException {
    return switch (parser.currentToken()) {
      case START_OBJECT -> {
        Map<String, Object> fields = new LinkedHashMap<>();
        while (parser.nextToken() != JsonToken.END_OBJECT) {
          String name = parser.currentName();
          parser.nextToken();
          fields.put(name, read(parser));
        }
        yield fields;
      }
      case START_ARRAY -> {
        List<Object> items = new ArrayList<>();
        while (parser.nextToken() != JsonToken.END_ARRAY) {
          items.add(read(parser));
        }
        yield items;
      }
      case VALUE_STRING -> parser.getText();
      case VALUE_NUMBER_INT, VALUE_NUMBER_FLOAT -> parser.getNumberValue();
      case VALUE_TRUE, VALUE_FALSE -> parser.getBooleanValue();
      default -> null;
    };
  }

  /** Takes maps, collections, strings, numbers and booleans. It omits fields that are null. */
  static byte[] write(Object value) {
    var bytes = new ByteArrayOutputStream();
    try (JsonGenerator generator = FACTORY.createGenerator(bytes)) {
      write(generator, value);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
    return bytes.toByteArray();
  }

  private static void write(JsonGenerator generator, Object value) throws IOException {
    switch (value) {
      case Map<?, ?> fields -> {
        generator.writeStartObject();
        for (var field : fields.entrySet()) {
          if (field.getValue() != null) {
            generator.writeFieldName(field.getKey().toString());
            write(generator, field.getValue());
          }
        }
        generator.writeEndObject();
      }
      case Collection<?> items -> {
        generator.writeStartArray();
        for (Object item : items) {
          write(generator, item);
        }
        generator.writeEndArray();
      }
      case null, default -> generator.writeObject(value);
    }
  }

  boolean isNull() {
    return value == null;
  }

  Json get(String name) {
    return value instanceof Map<?, ?> fields ? new Json(fields.get(name)) : NULL;
  }

  boolean has(String name) {
    return !get(name).isNull();
  }

  private <T> T as(Class<T> type, String name) {
    if (!type.isInstance(value)) {
      throw new MalformedException(name + " is missing or has another type");
    }
    return type.cast(value);
  }

  String asText() {
    return as(String.class, "an item");
  }

  List<String> asTextList() {
    List<?> items = as(List.class, "a list");
    return items.stream().map(item -> new Json(item).asText()).toList();
  }

  /** Returns the fields of an object that are not null, each as text. */
  Map<String, String> asTexts() {
    Map<String, String> texts = new LinkedHashMap<>();
    if (value instanceof Map<?, ?> fields) {
      for (var field : fields.entrySet()) {
        if (field.getValue() != null) {
          texts.put(field.getKey().toString(), field.getValue().toString());
        }
      }
    }
    return texts;
  }

  String text(String name) {
    return get(name).as(String.class, name);
  }

  String text(String name, String fallback) {
    return has(name) ? text(name) : fallback;
  }

  Optional<String> optionalText(String name) {
    return Optional.ofNullable(text(name, null));
  }

  /** An unsigned number of 64 bits keeps its bits. */
  long number(String name) {
    return get(name).as(Number.class, name).longValue();
  }

  long number(String name, long fallback) {
    return has(name) ? number(name) : fallback;
  }

  OptionalLong optionalNumber(String name) {
    return has(name) ? OptionalLong.of(number(name)) : OptionalLong.empty();
  }

  /** Reads the number in a header or in the details of an error. Anything else is 0. */
  static long numberOrZero(String text) {
    try {
      return Long.parseUnsignedLong(text);
    } catch (NumberFormatException error) {
      return 0;
    }
  }

  boolean flag(String name) {
    return has(name) && get(name).as(Boolean.class, name);
  }

  List<Json> list(String name) {
    List<?> items = get(name).as(List.class, name);
    return items.stream().map(Json::new).toList();
  }

  Optional<Instant> time(String name) {
    try {
      return optionalText(name).map(WireTimes::parse);
    } catch (DateTimeException error) {
      throw new MalformedException(name + " is not a time");
    }
  }

  /** The API has bytes as text if they are UTF-8, and otherwise in a field for base64. */
  byte[] bytes(String name) {
    if (has(name)) {
      return text(name).getBytes(UTF_8);
    }
    try {
      return Base64.getDecoder().decode(text(name + "_base64", ""));
    } catch (IllegalArgumentException error) {
      throw new MalformedException(name + " is not base64");
    }
  }
}
