package io.raftlog;

import java.util.List;
import java.util.Optional;

/**
 * A page of pending schedules.
 *
 * @param schedules its schedules, which may be few or none although more follow
 * @param next the query for the next page, unless this is the last
 */
public record SchedulePage(List<PendingSchedule> schedules, Optional<ScheduleQuery> next) {
  /** Copies the list. */
  public SchedulePage {
    schedules = List.copyOf(schedules);
  }

  static SchedulePage fromJson(Json json, ScheduleQuery query) {
    return new SchedulePage(
        json.list("schedules").stream().map(PendingSchedule::fromJson).toList(),
        json.optionalText("next").map(query::continuedAfter));
  }
}
