// A button that returns to a story that the user left.

import type { Playground, RecentStory } from "./controller.js";
import { clearUrl } from "./open-story.js";

interface Props {
  readonly playground: Playground;
  readonly story: RecentStory;
  readonly done?: () => void;
}

export function GoBack({ playground, story, done }: Props) {
  const { title = "your own cluster", steps, at } = story;
  const goBack = () => {
    // The story may have been saved by an older version of the page, so it may fail to open.
    playground.attempt(() => {
      playground.reopen(story);
      clearUrl();
    });
    done?.();
  };
  return (
    <button type="button" onClick={goBack}>
      {`Back to ${title}, step ${at} of ${steps.length}`}
    </button>
  );
}
