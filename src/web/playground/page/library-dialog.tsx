// A dialog to choose a story, create a cluster or open a file.

import { CHAPTERS } from "./chapters.js";
import type { Playground } from "./controller.js";
import { Dialog } from "./dialog.js";
import { GoBack } from "./go-back.js";
import { storyOf } from "./library.js";
import { clearUrl, openNew, openStory } from "./open-story.js";

const SIZES: readonly number[] = [3, 4, 5, 6, 7];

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
