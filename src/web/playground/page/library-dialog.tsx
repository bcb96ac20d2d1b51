// A dialog to choose a story, create a cluster or open a file.

import type { Playground, RecentStory } from "./controller.js";
import { Dialog } from "./dialog.js";
import { clearUrl, openNew, openStory, storyOf } from "./open-story.js";

const SIZES: readonly number[] = [3, 4, 5, 6, 7];
/** The stories, grouped into chapters in reading order. */
export const CHAPTERS: Readonly<Record<string, readonly string[]>> = {
  "Begin here": ["first-steps", "split-network", "slow-disks"],
  Elections: [
    "election",
    "split-vote",
    "check-quorum",
    "prevote-spares-the-leader",
    "no-prevote-disturbs",
    "stuck-candidate",
    "priority",
    "forget-leader",
    "single-node",
  ],
  Writing: [
    "replication",
    "conflicting-suffix",
    "probe-and-replicate",
    "fast-rejection",
    "flow-control",
    "follower-forwards",
    "forwarding-off",
    "no-leader-no-proposal",
    "uncommitted-limit",
    "apply-budget",
  ],
  "Power cuts and slow disks": ["durable-before-acknowledged", "restart", "asynchronous-appends-aba"],
  Reading: ["read-index", "early-read", "read-on-a-deposed-leader", "leader-lease", "lease-read"],
  Members: [
    "learner-joins",
    "demoted-to-learner",
    "one-change-at-a-time",
    "joint-auto-leave",
    "joint-explicit",
    "joint-survives-leader-change",
    "leader-removed",
  ],
  "Leadership transfer": ["leader-transfer", "leader-transfer-times-out"],
  Snapshots: ["snapshot-for-a-lagging-peer", "snapshot-lost", "requested-snapshot"],
};

export function LibraryDialog({ playground, close }: { playground: Playground; close: () => void }) {
  const openFile = async (file: File | undefined): Promise<void> => {
    if (file === undefined) return;
    const text = await file.text().catch(() => undefined);
    if (text === undefined) playground.refuse(`${file.name} cannot be read`);
    else
      playground.attempt(() => {
        playground.openFile(text, file.name);
        clearUrl();
      });
    close();
  };
  return (
    <Dialog title="Stories" close={close}>
      <div class="buttons">
        <span>A new cluster of</span>
        {SIZES.map((size) => (
          <button
            key={size}
            type="button"
            onClick={() => {
              openNew(playground, size);
              close();
            }}
          >
            {`${size}`}
          </button>
        ))}
        <label class="button">
          Open a file
          <input
            class="hidden"
            type="file"
            accept=".txt"
            onChange={({ currentTarget }) => void openFile(currentTarget.files?.[0])}
          />
        </label>
      </div>
      {playground.recent.length > 0 && (
        <section class="chapter">
          <h3>Recent sessions</h3>
          <ul>
            {playground.recent.map((story) => (
              <li key={story.number}>
                <GoBack playground={playground} story={story} done={close} />
              </li>
            ))}
          </ul>
        </section>
      )}
      {Object.entries(CHAPTERS).map(([chapter, names]) => (
        <section key={chapter} class="chapter">
          <h3>{chapter}</h3>
          <ul>
            {names.map((name) => (
              <li key={name}>
                <a
                  href={`#story=${name}`}
                  onClick={(event) => {
                    event.preventDefault();
                    openStory(playground, name);
                    close();
                  }}
                >
                  {storyOf(name)?.title}
                </a>
                <p>{storyOf(name)?.about}</p>
              </li>
            ))}
          </ul>
        </section>
      ))}
    </Dialog>
  );
}

interface Props {
  readonly playground: Playground;
  readonly story: RecentStory;
  readonly done?: () => void;
}

/** A button that returns to a story that the user left. */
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
