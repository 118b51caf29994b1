// Which rows of a long list are in view. Browsers limit the height of an element, so beyond that a pixel of the scroll bar
// stands for several of the list.
import { type RefObject, useLayoutEffect, useState } from "react";

/** As in grid.css. The header is as high as a row. */
const ROW_PX = 32;
/** Firefox ends at 17 million, and zoom takes its share. */
const HEIGHT_PX_MAX = 6_000_000;
const SPARE_ROWS = 6;

interface RowWindow {
  first: number;
  end: number;
  /** Of the element that holds the rows. */
  height: number;
  /** Where the first row stands in it. */
  offset: number;
  rowsPerPage: number;
  reveal: (row: number) => void;
}

export function useRowWindow(
  scroller: RefObject<HTMLElement | null>,
  rows: number,
): RowWindow {
  const [{ scrolled, view }, setPlace] = useState({ scrolled: 0, view: 0 });
  useLayoutEffect(() => {
    const element = scroller.current as HTMLElement;
    const measure = () =>
      setPlace({
        scrolled: element.scrollTop,
        view: element.clientHeight - ROW_PX,
      });
    const observer = new ResizeObserver(measure);
    observer.observe(element);
    element.addEventListener("scroll", measure, { passive: true });
    return () => {
      observer.disconnect();
      element.removeEventListener("scroll", measure);
    };
  }, [scroller]);
  const full = rows * ROW_PX;
  const height = Math.min(full, HEIGHT_PX_MAX);
  const scale = full > height ? (full - view) / (height - view) : 1;
  const top = Math.round(scrolled * scale);
  const first = Math.max(0, Math.floor(top / ROW_PX) - SPARE_ROWS);
  return {
    first,
    height,
    end: Math.min(rows, Math.ceil((top + view) / ROW_PX) + SPARE_ROWS),
    offset: scrolled + first * ROW_PX - top,
    rowsPerPage: Math.max(1, Math.floor(view / ROW_PX)),
    reveal(row) {
      const element = scroller.current as HTMLElement;
      element.scrollTop = Math.min(
        Math.max(
          element.scrollTop,
          Math.ceil(((row + 1) * ROW_PX - view) / scale),
        ),
        Math.floor((row * ROW_PX) / scale),
      );
      setPlace({ scrolled: element.scrollTop, view });
    },
  };
}
